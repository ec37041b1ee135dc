#!/bin/sh
# A playground of one manager and two workers, with the examples' image on each host.
set -eu
cd "$(dirname "$0")"
shoal playground up --managers 1 --workers 2
shoal playground exec manager1 sh image.sh
shoal playground exec manager1 shoal image push --cluster example/busybox
