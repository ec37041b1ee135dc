# shellcheck shell=bash
# A private registry in a container, with a password that a credential helper keeps.
images registry
R=localhost:5000
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
echo 'user:$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC' >users
docker run -d --name registry -p 5000:5000 -v "$PWD/users:/users" -e REGISTRY_STORAGE_DELETE_ENABLED=true \
    -e REGISTRY_AUTH_HTPASSWD_REALM=scene -e REGISTRY_AUTH_HTPASSWD_PATH=/users example/registry
ask() { curl -fsS -u user:myPassword "http://$R/v2/$1"; }
soon ask ''
docker run --name box busybox sh -c 'echo pushed >/note'
docker commit -c 'CMD ["cat", "/note"]' box $R/web:1
docker rm box
refused 'push access denied' docker push $R/web:1
refused 'tag does not exist' docker push $R/web:2
refused 'does not exist locally' docker push $R/nothing

cat >../bin/docker-credential-file <<END
#!/bin/sh
case \$1 in
store) cat >$PWD/secret ;;
erase) rm $PWD/secret ;;
get) cat $PWD/secret 2>/dev/null || { echo 'credentials not found in native keychain'; exit 1; } ;;
list) echo '{}' ;;
esac
END
chmod +x ../bin/docker-credential-file
mkdir -p "$DOCKER_CONFIG"
echo '{"credsStore": "file"}' >"$DOCKER_CONFIG/config.json"
refused unauthorized shoal login -u user -p wrong $R
echo myPassword | shoal login -u user --password-stdin $R
grep -q myPassword secret
no_match '"auth"' "$DOCKER_CONFIG/config.json"

prints "The push refers to repository ?$R/web?*: Pushed*1: digest: sha256:* size: *" docker push $R/web:1
pinned=$(docker inspect -f '{{index .RepoDigests 0}}' $R/web:1)
prints "*Layer already exists*digest: ${pinned#*@} *" shoal push $R/web:1
docker tag $R/web:1 $R/team/copy:a
docker tag busybox $R/team/copy:b
prints '*Mounted from web*a: digest: *b: digest: *' docker push --all-tags $R/team/copy
prints "$R/web:1*" docker events --since 1 --until "$(this_moment)" -f event=push --format '{{.Actor.ID}}'
prints '{"repositories":?"team/copy","web"?}' ask _catalog
docker rmi $R/web:1 $R/team/copy:a $R/team/copy:b
prints "*Digest: ${pinned#*@}*" docker pull $R/web:1
prints pushed docker run --rm $R/web:1

copy() { skopeo --insecure-policy copy -q --{src,dest}-tls-verify=false --{src,dest}-creds=user:myPassword "$@"; }
copy "docker://$pinned" docker-archive:read.tar
for options in '--format v2s2' '--format oci --dest-compress-format zstd'; do
    docker rmi -f "$(docker images -q $R/web)"
    # shellcheck disable=SC2086 # `options` is a list of flags.
    copy $options --digestfile digest docker-archive:read.tar docker://$R/web:2
    prints pushed docker run --rm $R/web:2
    docker tag $R/web:2 $R/back:2
    prints "*digest: $(cat digest) *" docker push $R/back:2
done

prints $'back\nteam/copy\nweb' shoal registry ls $R
prints $'a\nb' shoal registry tags $R/team/copy
prints 'DIGEST*ARTIFACT TYPE' shoal registry referrers $R/web:1
refused 'needs a tag or a digest' shoal registry rm $R/web
prints "Deleted: $pinned" shoal registry rm $R/web:1
prints 2 shoal registry tags $R/web
shoal logout $R
test ! -e secret
refused 'access denied' shoal registry tags $R/web
