#!/usr/bin/env bash
# Installs MinIO below target/tools if this host lacks it.
set -euo pipefail
cd "$(dirname "$0")/.."
tools/find-program.sh minio &> /dev/null || tools/install-conda.sh minio minio-server=2025.01.20.14.49.07 > /dev/null
