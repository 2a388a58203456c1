# Continues `two_hosts.sh` if the destroyed host had two of the three masters.

# Run fs/docs/repair.md: Recover the masters
# Expect Nothing was changed
# Expect now holds the only master, with the metadata of the surviving master

# On the client:
until [ "$(count 'b-disk.* active ' cairn node list)" = 2 ]; do sleep 0.3; done

# Run fs/docs/repair.md: Recover newer files
is_intact env
test "$(cairn cat small)" = small

# Run fs/docs/repair.md: Replace a host
# On the client:
cairn put /usr/bin/env new
is_intact new
is_intact env
until [ "$(count ' voter' cairn master list)$(count . node_ids '.-disk.')" = 34 ]; do sleep 0.3; done
