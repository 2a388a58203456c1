# The life of a cluster with one daemon per machine, up to the loss of all masters.

# Run fs/docs/reference/separate-daemons.md: Install
mkdir /srv/cairn
cairn mount /srv/cairn --daemon
cp /usr/bin/env /srv/cairn/
is_intact env
curl --silent --fail --retry 6 http://10.0.0.1:7091/readyz

# Run fs/docs/backup.md: Back up only the metadata

# Run fs/docs/backup.md

# Run fs/docs/reference/separate-daemons.md: Upgrade
cmp /srv/cairn/env /usr/bin/env

# Run fs/docs/reference/separate-daemons.md: Add a node
# Expect n6

# Run fs/docs/reference/separate-daemons.md: Replace a node or disk
# On the client:
test "$(count 10.0.0.12: cairn node list)" = 0
settle
cairn put /usr/bin/env after-backup

# Run fs/docs/reference/separate-daemons.md: Replace a master
settle
test "$(count 10.0.0.3: cairn master list)" = 0
test "$(count 10.0.0.4: cairn master list)" = 1

# Run fs/docs/reference/separate-daemons.md: Change an address
settle
test "$(count 10.0.0.42: cairn master list)" = 1

# Run fs/docs/reference/separate-daemons.md: Loss of quorum
# On the client:
test "$(count :7001 cairn master list)" = 1

# Run fs/docs/reference/separate-daemons.md: Loss of all masters
# On the client: the backup still lists n2
until cairn node remove n2 --yes --force; do sleep 0.5; done
# The recovery needs every node, including n6, which the backup does not list.
until [ "$(count ' active ' cairn node list)" = 5 ]; do sleep 0.2; done

# Run fs/docs/repair.md: Recover newer files
cairn ready --wait
is_intact env
is_intact after-backup
