# Continues `two_hosts.sh` if the destroyed host had one of the three masters.

# On the client:
is_intact env

# On b:
systemctl stop cairn-server
fails cairn server recover --yes 2>&1
# Expect the masters have a quorum
systemctl start cairn-server

# Run fs/docs/repair.md: Replace a host
# On the client:
cairn put /usr/bin/env new
is_intact new
is_intact env
test "$(cairn cat small)" = small
until [ "$(count ' voter' cairn master list)$(count . node_ids '.-disk.')" = 34 ]; do sleep 0.3; done
