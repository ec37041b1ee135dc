# shellcheck shell=bash
# Every command that unpacks a compressed archive fails if the checksum at its end is wrong.
. "$(dirname "$0")/../harness/story.sh"

# Noise is stored as it is, so a change in its middle breaks nothing but the checksum.
damage() { cp "$1" "$2"; printf 'ZZZZ' | dd "of=$2" bs=1 seek=$(($(stat -c %s "$1") / 2)) conv=notrunc status=none; }
# Each of these takes an archive.
add() { cp "$1" context/archive; printf 'FROM busybox\nADD archive /\n' >context/Dockerfile; shoal build context; }
copy() { shoal cp - box:/tmp <"$1"; }
docker_copy() { docker cp - box:/tmp <"$1"; }
build() { shoal build - <"$1"; }
api_build() { (set -o pipefail; curl -fsS --unix-socket "${DOCKER_HOST#unix://}" --data-binary "@$1" http://shoal/build | grep 'Successfully built'); }
import() { shoal import "$1"; }
load() { shoal load -i "image.$1"; }

mkdir files context
head -c 300000 /dev/urandom >files/noise
printf 'FROM scratch\nCOPY noise /\n' >files/Dockerfile
tar -cf files.tar -C files Dockerfile noise
shoal import files.tar noise
# No digest covers this file, so only the compression can tell that it has changed.
mkdir image && shoal save noise | tar -x -C image
head -c 2000000 /dev/urandom >image/unused
tar -cf image.tar -C image .
docker create --name box busybox true

for program in gzip zstd xz bzip2; do
    $program <files.tar >sound.$program
    $program <image.tar >image.sound.$program
    damage sound.$program damaged.$program
    damage image.sound.$program image.damaged.$program
    for command in add copy docker_copy build api_build import load; do
        $command sound.$program 2>said || { cat said >&2; false; }
        refused '' $command damaged.$program
    done
done
refused 'is damaged' add damaged.gzip
refused 'is damaged' copy damaged.gzip

# Some tar programs pad their output.
head -c 5000 /dev/zero | cat sound.gzip - >padded
for command in add copy import; do $command padded 2>said; done
