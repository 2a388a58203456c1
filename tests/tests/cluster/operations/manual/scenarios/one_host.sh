# A trial with `cairn dev`, and `cairn server` on a single host.

# On a:
mkdir /mnt/disk{1..4}
# Run install.md: One host
cairn put /usr/bin/env env
is_intact env
systemctl stop cairn-server
