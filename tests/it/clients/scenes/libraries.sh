# shellcheck shell=bash
# SHOAL_LIBRARIES is where `cargo xtask clients` has installed them.
images nginx redis
PATH=$SHOAL_LIBRARIES/python/bin:$PATH
# The reaper of testcontainers is an image from Docker Hub.
TESTCONTAINERS_RYUK_DISABLED=true TESTCONTAINERS_CONNECTION_MODE=docker_host TC_HOST=127.0.0.1 python "${scenes:?}/with_testcontainers.py"
NODE_PATH=$SHOAL_LIBRARIES/node_modules node "$scenes/dockerode.js"

export LC_ALL=C.UTF-8 HOME=$PWD ANSIBLE_REMOTE_TMP=$PWD/ansible
play() { ansible-playbook "$scenes/playbook.yaml" -e "$1" 2>&1; }
prints '*changed=3*' play '{"wanted": true}'
soon prints 'Welcome*' curl -sf localhost:8081
# Ansible compares what it asked for with what `inspect` says.
prints '*changed=0*' play '{"wanted": true}'
prints '*changed=3*' play '{"wanted": false}'
nothing_is_left
