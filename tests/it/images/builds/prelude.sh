# shellcheck shell=dash
# What the scripts in this directory share.
# * `steps LINE…` writes a Dockerfile on busybox, and `build FLAGS…` builds it as `built`.
# * `within 'SCRIPT'` runs a script in that image, and `ran FLAGS…` counts the containers of a build.
mkdir -p context; cd context || exit; umask 022
steps() { printf '%s\n' 'FROM busybox AS first' "$@" >Dockerfile; }
build() { shoal build -t built "$@" .; }
within() { shoal run --rm --entrypoint sh built -ec "$1"; }
# shellcheck disable=SC2126 # `grep -c` would fail for a count of zero.
ran() { build "$@" >../said && grep 'Running in' ../said | wc -l; }
nothing_left() { left=$(shoal ps -aq && find "$(shoal info -f '{{.DockerRootDir}}')/build" -path '*/build/tmp/*') && test -z "$left"; }
