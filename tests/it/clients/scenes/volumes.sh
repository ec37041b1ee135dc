# shellcheck shell=bash
docker run -d --name first -v named:/named -v /anonymous busybox sleep 1000
docker run -d --name second --volumes-from first busybox sleep 1000
docker run -d --name third --volumes-from second:ro busybox sleep 1000
docker exec first sh -c 'echo one >/named/file'
docker exec second sh -c 'echo two >/anonymous/file'
refused 'Read-only' docker exec third touch /anonymous/file
refused 'Read-only' docker run --rm -v named:/named:ro busybox touch /named/file

docker rm -fv first
prints $'one\ntwo' docker exec third cat /named/file /anonymous/file
refused 'in use' docker volume rm named
docker rm -fv second third
prints one docker run --rm -v named:/elsewhere busybox cat /elsewhere/file
