#!/usr/bin/env bash
# Installs the program docker-compose if this host lacks it. It prefers the plugin of Docker, because the package of Ubuntu 24.04 is reported to fail.
set -euo pipefail
command -v docker-compose > /dev/null && exit
if docker compose version > /dev/null 2>&1 && [ -w /usr/local/bin ]; then
    printf '#!/bin/sh\nexec docker compose "$@"\n' > /usr/local/bin/docker-compose
    chmod 755 /usr/local/bin/docker-compose
fi
exec "$(dirname "$0")/install-debian.sh" docker-compose docker-compose
