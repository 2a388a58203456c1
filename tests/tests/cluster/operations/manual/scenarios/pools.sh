# A host with two kinds of disks, and a second one at another site.

# On a:
for disk in /mnt/ssd{1..4} /mnt/hdd{1..3}; do mount --mkdir -t tmpfs disk "$disk"; done
# On b:
for disk in /mnt/disk{1..3}; do mount --mkdir -t tmpfs disk "$disk"; done

# Run fs/docs/pools.md
# Expect Pool     fast
test "$(count ' fast  */mnt/ssd' cairn node list)" = 4

# Run fs/docs/pools.md: Follow the moves
# Expect Pool     fast
until cairn stat results/env | grep -x 'Pool     default'; do sleep 1; done
is_intact results/env

# Run fs/docs/pools.md: Change the pool of a disk
settle
test "$(count 'set-pool' cairn status)" = 0
is_intact projects/env

# Run fs/docs/pools.md: Keep files at one site
# Expect Pool     lab
is_intact patients/scan
fails cairn mv patients/scan projects/scan
# On a and b:
systemctl stop cairn-server
