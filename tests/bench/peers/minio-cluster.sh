#!/usr/bin/env bash
# Like minio.sh, but runs three servers with two drives each. Clients use the first server.
server_count=3
# shellcheck source=minio.sh
source "$(dirname "$0")/minio.sh"
