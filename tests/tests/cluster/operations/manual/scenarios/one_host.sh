# A trial with `cairn dev`, and `cairn server` on a single host that invites another.

# Run fs/docs/start.md
cairn cat numbers.txt | cmp - numbers.txt

# Run fs/docs/start.md: Kill two nodes
test "$(count . node_ids 'node-.')" = 6

# Run fs/docs/start.md: Use directories and S3
cmp numbers.txt blobs/photos/numbers.txt
cp numbers.txt 'blobs/photos/2025 Invoice Dentist.pdf'

# Run fs/docs/search.md
# Expect photos/2025 Invoice Dentist.pdf

# Run fs/docs/object-lock.md
# Expect compliance until

# Run fs/docs/object-lock.md: Bring a version back
cmp env.old /usr/bin/env
is_intact vault/env

# Run fs/docs/object-lock.md: Hold or extend a version
# Expect 2 versions locked

# Run fs/docs/start.md: Stop the cluster
fails mountpoint blobs
rm -r cairn-dev
echo 'A sample' >README.md

# Run README.md
# Expect A sample
fails mountpoint blobs
cp "$SOURCE/fs/docs/images/status-page.png" scan.png

# Run fs/docs/queues.md
# Expect degraded
cairn dev stop

# On a and b:
mkdir /mnt/disk{1..4}
for disk in /mnt/disk?; do mount -t tmpfs disk "$disk"; done
# Run fs/docs/install.md
cp /usr/bin/env seq/env
cairn umount seq
# On b:
is_intact projects/seq/env
test "$(count . node_ids '[^"]*disk.')" = 8
# Run fs/docs/install.md: Invitations
# Expect is revoked
# On a and b:
systemctl stop cairn-server
