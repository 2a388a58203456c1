# A trial with `cairn dev`, and `cairn server` on a single host.

# Run start.md
cairn cat numbers.txt | cmp - numbers.txt

# Run start.md: Kill two nodes
test "$(count ' active ' cairn node list)" = 6

# Run start.md: Use directories and S3
cmp numbers.txt blobs/photos/numbers.txt

# Run start.md: Stop the cluster
fails mountpoint blobs
rm -r cairn-dev
echo 'A sample' >README.md

# Run ../../README.md: 2
cairn cat README.md | cmp - README.md
cairn dev stop

# On a:
mkdir /mnt/disk{1..4}
# Run install.md: One host
cairn put /usr/bin/env env
is_intact env
systemctl stop cairn-server
