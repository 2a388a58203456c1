# A trial with `cairn dev`.

# Run fs/docs/start.md
cairn cat numbers.txt | cmp - numbers.txt

# Run fs/docs/start.md: Kill two nodes
test "$(count . node_ids 'node-.')" = 6

# Run fs/docs/start.md: Use directories and S3
cmp numbers.txt blobs/photos/numbers.txt
cp numbers.txt 'blobs/photos/2025 Invoice Dentist.pdf'

# Run fs/docs/search.md
# Expect photos/2025 Invoice Dentist.pdf

# Run fs/docs/snapshots.md: Keep and lock versions
# Expect compliance until

# Run fs/docs/snapshots.md: Bring a version back
cmp env.old /usr/bin/env
is_intact vault/env

# Run fs/docs/snapshots.md: Hold or extend a version
# Expect 2 versions locked

# Run fs/docs/start.md: Stop the cluster
fails mountpoint blobs
rm -r cairn-dev
echo 'A sample' >README.md

# Run README.md: Undo
# Expect A sample
fails mountpoint blobs
cp "$SOURCE/fs/docs/images/status-page.png" scan.png

# Run fs/docs/queues.md
# Expect degraded
cairn dev stop
