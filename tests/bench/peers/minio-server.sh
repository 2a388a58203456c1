# Shared functions for the peers that run one MinIO server with six drives and erasure coding 4+2. The sourcing script
# has already sourced namespace.sh.

drive_count=6
parity_count=2
minio_port=21201
# The server is reachable only inside the namespace, so these credentials protect nothing.
user=bench
password=bench-only
request_limit_s=5
endpoint=http://$address:$minio_port
PATH=$PATH:$programs/minio-server/bin

install_minio() { install_from_conda_forge minio minio-server; }

minio_version() { minio --version | awk 'NR == 1 { print $3 }'; }

minio_accepts_writes() { run_isolated "$directory" curl -fsm "$request_limit_s" "$endpoint/minio/health/cluster"; }

start_minio() {
  local drives
  mapfile -t drives < <(seq -f "$directory/drive-%g" "$drive_count")
  mkdir -p "${drives[@]}"
  # Without the threshold, MinIO refuses drives on the disk that holds the root file system.
  start_daemon minio MINIO_ROOT_USER="$user" MINIO_ROOT_PASSWORD="$password" \
    MINIO_STORAGE_CLASS_STANDARD="EC:$parity_count" MINIO_ROOTDRIVE_THRESHOLD_SIZE=1MiB \
    MINIO_UPDATE=off MINIO_CALLHOME_ENABLE=off MINIO_BROWSER=off \
    minio server --quiet --address "$address:$minio_port" "${drives[@]}"
  wait_for "MinIO accepts writes" minio_accepts_writes
}
