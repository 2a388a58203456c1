# A new encrypted host, and the conversion of one that holds data.

# On a:
for disk in /mnt/disk{1..4}; do mount_image $disk -O encrypt; done
# Run fs/docs/encryption.md
# Expect Encryption required
systemctl stop cairn-server

# On b:
for disk in /mnt/disk{1..4}; do mount_image $disk; done
cairn server install /mnt/disk{1..4}
echo 'masters = ["127.0.0.1:7001"]' >/etc/cairn/cairn.toml
settle
cairn put /usr/bin/env env
openssl rand -hex 64 >cairn.key
# Run fs/docs/encryption.md: Convert a cluster
umount -l /mnt/disk1
mount_image /mnt/disk1 -O encrypt
# Run fs/docs/encryption.md: Replace each disk
fails cairn settings set --encryption required
# On b:
for disk in /mnt/disk{2..4}; do
    umount -l $disk
    mount_image $disk -O encrypt
    chown cairn $disk
    cairn server replace-disk $disk
    settle
done
# On b:
until cairn settings set --encryption required; do sleep 1; done
is_intact env
until ls /mnt/disk?/cairn-encrypted/backups/*.backup; do sleep 1; done
for disk in /mnt/disk{1..4}; do test "$(ls -A $disk | xargs)" = 'cairn-encrypted lost+found'; done
