# Two hosts, of which `a` is destroyed. The test sets the order of the hosts, and appends the recovery.

# On the client:
cairn security init /srv/backup/security
echo 'masters = ["a:7001", "b:7001"]' >/etc/cairn/cairn.toml
echo 'access_key = "/srv/backup/security/administrator.pem"' >>/etc/cairn/cairn.toml

# On a and b:
for disk in /mnt/disk{1,2}; do mkdir $disk; mount -t tmpfs disk $disk; done
cairn server install --hosts $HOSTS --security /srv/backup/security /mnt/disk{1,2}

# On the client:
until [ "$(count ' voter' cairn master list)" = 3 ]; do sleep 0.3; done
settle
until [ "$(count 'Metadata backups: a (.*old), b (.*old)' cairn status)" = 1 ]; do sleep 0.3; done
# Only the masters have a small file. The wait lets all of them receive it.
echo small | cairn put - small
cairn put /usr/bin/env env
settle
lowest_index() { cairn master list --json | grep -oP '"applied_index":\K\d+' | sort -n "$@" | sed -n 1p; }
committed=$(lowest_index --reverse)
until [ "$(lowest_index)" -ge "$committed" ]; do sleep 0.1; done

# On a:
service=$(</var/lib/cairn-server.pid)
kill -KILL $service $(</proc/$service/task/$service/children)
rm -r /var/lib/cairn-server.pid /etc/cairn/*
for disk in /mnt/disk{1,2}; do umount -l $disk; mount -t tmpfs disk $disk; done
