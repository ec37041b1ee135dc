# shellcheck shell=bash
# Clients from 23 on leave BuildKit to buildx, so this test script takes Debian's.
# xtask skips the test script where that is another version.
has ' 20.10.' /usr/bin/docker --version
. "${scenes:?}/building.sh"
export DOCKER_BUILDKIT=1
build() { /usr/bin/docker build --progress plain "$@"; }
context_arrives_whole
other_contexts
secrets_and_agents
files_are_exported
prints '*copying files 2.*MB*' eval 'build -o ../counted . 2>&1'
steps 'RUN echo said; exit 7'
refused_like '\[first 2/2\] RUN echo said*said*Dockerfile:2: process*exit code: 7' build .
interrupt_ends_the_step /usr/bin/docker build
