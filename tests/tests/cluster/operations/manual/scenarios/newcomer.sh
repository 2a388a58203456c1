# A newcomer installs three hosts, shares a directory, places it on a pool, undoes an accident and restores a backup.
# Administer from a

# On a, b, c and d:
for disk in /mnt/disk{1..4} /mnt/ssd; do mount --mkdir -t tmpfs disk "$disk"; done

# Run fs/docs/install.md
test "$(count . node_ids '[^"]*disk.')" = 12
# Run fs/docs/install.md: Invitations
# Expect is revoked

# Run fs/docs/mount.md

# Run fs/docs/access.md
# Expect First results
# On the laptop:
cp /usr/bin/env seq/earlier
# On b:
is_intact projects/seq/earlier

# Run fs/docs/pools.md
# Expect Pool     fast
test "$(count ' fast  */mnt/ssd' cairn node list)" = 3
until cairn stat projects/seq/earlier | grep -x 'Pool     fast'; do sleep 1; done

# Run fs/docs/undo.md
# Expect is undone
until diff -r /usr/share/doc/cairn /mnt/cairn/project; do sleep 0.2; done

# Run fs/docs/backup.md
cairn rm -r projects/seq --purge --yes
# Run fs/docs/backup.md: Restore files
# On the laptop:
until cmp seq/earlier /usr/bin/env; do sleep 0.2; done
echo 'More results' >>seq/notes.txt
cairn umount seq

# Run fs/docs/pools.md: Follow the moves
# Expect Pool     fast
until cairn stat results/env | grep -x 'Pool     default'; do sleep 1; done
is_intact results/env

# Run fs/docs/pools.md: Change the pool of a disk
settle
test "$(count 'set-pool' cairn status)" = 0
is_intact projects/seq/env

# Run fs/docs/pools.md: Keep files at one site
# Expect Pool     lab
is_intact patients/scan
fails cairn mv patients/scan projects/scan

# Run fs/docs/mount.md: Unmount
# On a, b, c and d:
systemctl stop cairn-server
