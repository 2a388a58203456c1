# The life of a cluster of `cairn server` on three hosts.

# On a, b, c and d:
mkdir /mnt/disk{1..5}

# Run fs/docs/install.md: Install without invitations
# A new cluster is redundant before its last empty disks have registered.
until [ "$(count . node_ids '.-disk.')" = 12 ]; do sleep 0.2; done
settle
test "$(count :7001 cairn master list)" = 3
cairn put /usr/bin/env env

# Run fs/docs/access.md: Access keys for programs
# Expect env
fails test -e /srv/photos/env
is_intact photos/env --access-key web.pem
fails cairn cat env --access-key web.pem

# Run fs/docs/access.md: S3 secrets
# Expect AWS_SECRET_ACCESS_KEY=

# Run fs/docs/access.md: Quotas
test "$(count 'photos/.*10.* GiB' cairn quota list)" = 1
cairn quota remove photos/
test "$(count photos/ cairn quota list)" = 0

# Run fs/docs/access.md: Revoke access
is_intact photos/env --access-key web.pem
is_intact env --access-key alice.pem
fails cairn cat env

# Run fs/docs/troubleshooting.md: Permission denied
# On the client:
is_intact env

# Run fs/docs/mount.md
cairn get -r project copy
diff -r /usr/share/doc/cairn copy

# Run fs/docs/undo.md
# Expect is undone
cairn undo project --all --yes
# The mount learns of the change through its watch.
until diff -r /usr/share/doc/cairn /mnt/cairn/project; do sleep 0.2; done

# Run fs/docs/snapshots.md
# Expect before-edit
test "$(count notes.txt cairn ls)" = 0
test "$(count before-edit cairn snapshot list)" = 0

# Run fs/docs/undo.md: Delete permanently
test "$(count project/. cairn ls)" = 0
test "$(count project/examples cairn ls --deleted)" = 0

# Run fs/docs/mount.md: Unmount
fails mountpoint /mnt/cairn
mount -t tmpfs cache /var/cache

# Run fs/docs/mount.md: Disk cache
cmp /mnt/cairn/env /usr/bin/env
test -n "$(ls /var/cache/cairn)"

# Run fs/docs/s3.md: Run a separate gateway
test "$(count 'gateway .* disabled' cairn access-key list)" = 1
settle

# Run fs/docs/monitoring.md
# Expect c-disk4
# Expect No chunks are missing

# Run fs/docs/monitoring.md: Prometheus and Grafana
fails curl --silent --fail http://a:7101/metrics
curl --silent --fail --oauth2-bearer "$(<cairn.token)" http://a:7101/metrics

# Run fs/docs/monitoring.md: Logs
# Expect cairn_master=debug
curl --silent --fail --request PUT --data info "http://$(hostname -i):7091/log"

# Run fs/docs/monitoring.md: Verify the data
# Expect c-disk4

# Run fs/docs/sizing.md
# Expect c-disk4

# Run fs/docs/troubleshooting.md
test "$(count status tar -tf /tmp/bundle.tar)" -gt 0

# Run fs/docs/backup.md: Back up only the metadata
cairn put /usr/bin/env projects/env
# Run fs/docs/backup.md
cairn rm env

# Run fs/docs/backup.md: Restore files
is_intact env
echo changed >/mnt/cairn/projects/env
status=0
cairn backup restore /srv/backup/files 2>skipped || status=$?
test $status = 4
grep projects/env skipped
test "$(cairn cat projects/env)" = changed

# Run fs/docs/backup.md: Restore beside the present files
is_intact projects-restored/env
cairn rm -r projects-restored/ --yes

# Run fs/docs/backup.md: Replace changed files
is_intact projects/env
settle

# On a:
cp /usr/bin/env logo.png
cairn server install --s3 --security /srv/backup/security
# On the client:
settle
# Run fs/docs/s3.md
fails curl --silent --fail http://127.0.0.1:9000/site/logo.png
# Run fs/docs/s3.md: Publish an image
cmp logo.png downloaded.png
# On the client:
is_intact site/logo.png

# On a:
cp /var/lib/cairn-server.pid before-upgrade.pid
# Run fs/docs/upgrade.md
# On the client:
cairn master verify /srv/backup/before-upgrade
is_intact env
# On a:
test "$(</var/lib/cairn-server.pid)" != "$(<before-upgrade.pid)"

# On the client:
node_ids c-disk1 >failed-node
# On c:
swap_first_disk
# Run fs/docs/repair.md
# On the client:
test "$(count "$(<failed-node)" node_ids c-disk1)" = 0
test "$(count ' voter' cairn master list)" = 3
is_intact env

# On b:
systemctl stop cairn-server
rm -r /etc/cairn/{server.toml,security}
chown -R 1234 /mnt/disk{1..4}
# Run fs/docs/repair.md: Reinstall a host
# On the client:
test "$(count . node_ids '.-disk.')" = 12
node_ids c-disk4 >moved-node

# Run fs/docs/hardware.md

# On c:
systemctl stop cairn-server
mv /mnt/disk4 /srv/moved
# On a:
mount --bind /srv/moved /mnt/disk5
# Run fs/docs/hardware.md: Move a disk to another host
# On the client:
node_ids a-disk5 | cmp - moved-node

# Run fs/docs/hardware.md: Change the addresses
is_intact env
# On a, b and c:
cairn server install --hosts a,b,c
# On the client:
settle

# Run fs/docs/hardware.md: Add a disk
# On the client:
node_ids b-disk5

# Run fs/docs/hardware.md: Add a host
# On the client:
test "$(count . node_ids 'd-disk.')" = 4
is_intact env

# Run fs/docs/hardware.md: Recode exposed files
# Expect 0 files

# Run fs/docs/hardware.md: Change the layout
test "$(count 2+2 cairn stat photos/env)" -gt 0
is_intact photos/env
settle

# Run fs/docs/hardware.md: Retire a disk or host
# On the client:
test "$(count b-disk5 cairn node list)" = 0
test "$(count d-disk cairn node list)" = 0
is_intact env
