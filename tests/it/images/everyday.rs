//! Images made of containers, carried in archives, and removed.

use crate::containers::flags::{on_host, play, play_with_restart};
use crate::harness::registry::{REGISTRY, Registry, Users, noise_layer};
use crate::harness::with_hosts;

#[test]
fn root_commit_and_export_keep_every_kind_of_change() {
    play(
        r#"
        shoal run --name first busybox sh -c 'mkdir -p /d/sub; touch /d/old /d/sub/old /gone'
        shoal commit first base
        shoal run --name box -e A=1 base sh -ec 'rm -r /d /gone; mkdir -p /d/sub; cd /d
            echo x >a; busybox ln a b; busybox chown 7:8 a; chmod 4750 a; busybox mkfifo pipe
            echo end | dd of=holes bs=1M seek=20480'
        is 'C /d A /d/a A /d/b A /d/holes D /d/old A /d/pipe C /d/sub D /d/sub/old D /gone' shoal diff box
        shoal commit -a me -m why -c 'ENV B=$A' box committed
        is 'me why' shoal inspect committed -f '{{.Author}} {{.Comment}}'
        is 1 shoal run --rm committed sh -c 'echo $B'
        shoal export box | shoal import - exported
        id=$(shoal images -q committed)
        shoal save -o one.tar committed exported; shoal rmi committed exported; gzip -1 <one.tar | shoal load
        is $id shoal images -q committed
        shoal save committed exported | cmp - one.tar
        for image in committed exported; do
            is 'a b holes pipe sub 2 7:8 4750 end' shoal run --rm -w /d $image sh -ec \
                'ls; ls sub; test ! -e /gone; stat -c "%h %u:%g %a" b; tail -c 4 holes'
        done
        idle live; shoal exec live touch /new; shoal commit live snapshot
        is running shoal inspect live -f '{{.State.Status}}'
        is /new shoal run --rm snapshot ls /new
    "#,
    );
}

#[test]
fn root_archives_may_be_xz_or_bzip2() {
    play(
        r#"
        mkdir app; head -c 300000 /dev/urandom >app/noise; printf 'FROM busybox\nCOPY noise /\n' >app/Dockerfile
        sum=$(sha256sum <app/noise); has_noise() { has "$sum" shoal run --rm $1 sh -c 'sha256sum </noise'; }
        for program in xz bzip2; do
            tar -C app -c . | $program -1 >context
            shoal build -t built - <context; has_noise built
            curl -fsS --unix-socket $socket -H content-type:application/x-tar --data-binary @context 'http://x/build?t=classic'
            has_noise classic
            shoal save built | $program -1 >saved; shoal rmi built classic; shoal load -i saved; has_noise built
            shoal create --name box built true; shoal export box | $program -1 | shoal import - imported; shoal rm box
            has_noise imported
            head -c -9000 saved >cut; fails 'damaged' shoal load -i cut; fails 'damaged' shoal import cut
        done
    "#,
    );
}

#[test]
fn root_saved_images_pass_through_skopeo() {
    play(
        r#"
        shoal run --name box busybox touch /new; shoal commit box own:1; shoal save -o own.tar own
        for format in docker-archive oci-archive; do
            skopeo --insecure-policy copy -q $format:own.tar $format:$format.tar:docker.io/library/own:1
            shoal rmi own:1; shoal load -i $format.tar
            is /new shoal run --rm own:1 ls /new
        done
    "#,
    );
}

#[test]
fn root_a_removed_image_stays_for_its_stopped_containers() {
    let before = r#"
        shoal run --name first busybox touch /mark; shoal commit first own >id; shoal rm first
        fails 'dependent child images' shoal rmi -f $(shoal images -q busybox)
        shoal run -d --name one own sleep 1000; shoal create --name two own ls /mark
        fails 'cannot be forced' shoal rmi -f $(cat id)
        shoal kill one
        fails 'is using its referenced image' shoal rmi own
        has "Deleted: $(cat id)" shoal rmi -f own
        fails 'No such image' shoal image inspect $(cat id)"#;
    let after = r#"
        layers() { ls $(shoal info -f '{{.DockerRootDir}}')/images/snapshots | wc -l; }
        shoal rm one; shoal image prune -af
        is /mark shoal start -a two
        is 2 layers; shoal rm two; is 0 layers"#;
    play_with_restart(before, "", after);
}

#[test]
fn root_a_private_registry_is_searched_and_built_from() {
    with_hosts(1, 0, &["--insecure-registry", REGISTRY], async |test| {
        let registry = Registry::start(test, Users::Basic).await;
        for (path, tag) in [("team/web", "1"), ("team/web", "2"), ("team/db", "1")] {
            registry.push(path, tag, &[noise_layer("noise", 10).0]);
        }
        let script = r#"
            export DOCKER_CONFIG=$PWD
            echo "FROM $R/team/db:1" >Dockerfile
            fails 'access denied' shoal build - <Dockerfile
            shoal login -u user -p myPassword $R
            has 'Successfully built' shoal build - <Dockerfile
            is team/web shoal search --format '{{.Name}}' $R/web
            shoal pull -a $R/team/web; shoal image inspect $R/team/web:1 $R/team/web:2"#;
        on_host(test, &format!("R={REGISTRY}{script}")).await;
    });
}

#[test]
fn root_long_paths_in_a_container_take_bounded_memory() {
    crate::containers::flags::play(
        r#"
        shoal run --name box busybox sh -ec 'long=$(printf %0255d 0); deep=$long/$long/$long/$long/$long
            mkdir d; (cd d; touch $(seq 4500)); cp -al d twins
            for level in $(seq 49); do mkdir -p top/$deep; mv d/* top/$deep; rmdir d; mv top d; done'
        fails 'paths of the files exceed' shoal diff box
        fails '' curl -so /dev/null --unix-socket $socket http://x/containers/box/export
        "#,
    );
}

#[test]
fn root_a_push_passes_a_proxy_that_wants_a_certificate_and_small_requests() {
    crate::harness::host_script::play(
        r#"
        echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: "127.0.0.1:5000", relativeurls: true}}' >registry.yml
        docker-registry serve registry.yml 2>/dev/null >&2 & registry=$!
        certificate ca; certificate client ca
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=r -keyout r.key -out r.pem \
            -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:registry.test
        mkdir -p /var/lib/nginx
        echo 'daemon off; master_process off; pid pid; events {} http { access_log access.log; server {
            listen 127.0.0.1:443 ssl; ssl_certificate r.pem; ssl_certificate_key r.key;
            ssl_client_certificate ca.pem; ssl_verify_client on;
            location / { proxy_pass http://127.0.0.1:5000; } } }' >nginx.conf
        nginx -p $PWD -c nginx.conf -e stderr & trap "kill $! $registry" EXIT
        rm /etc/hosts; echo '127.0.0.1 registry.test' >/etc/hosts
        up; soon curl -kf --cert client.pem --key client.key https://registry.test/v2/
        docker run --name box busybox dd if=/dev/urandom of=/noise bs=1M count=3
        id=$(docker commit box registry.test/own)
        refused certs.d/registry.test/ca.crt docker push registry.test/own
        certs=/etc/docker/certs.d/registry.test; mkdir -p $certs; cp ca.pem $certs/ca.crt
        refused 'No required SSL certificate' docker push registry.test/own
        cp client.pem $certs/client.cert
        refused $certs/client.key docker push registry.test/own
        cp client.key $certs
        docker push registry.test/own
        grep 'PATCH.* 413 ' access.log
        docker rmi registry.test/own; docker pull registry.test/own
        is $id docker inspect -f '{{.Id}}' registry.test/own
        down"#,
    );
}

mod ci {
    use super::*;

    #[test]
    fn root_registries_are_reached_through_the_proxies_of_the_environment() {
        crate::harness::host_script::play(
            r#"
        echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: "127.0.0.1:5000", relativeurls: true}}' >registry.yml
        docker-registry serve registry.yml 2>/dev/null >&2 & registry=$!
        mkdir -p /var/lib/nginx
        echo 'daemon off; master_process off; pid pid; events {} http { log_format short "$server_port $request";
            server { listen 127.0.0.1:3128; listen 127.0.0.1:3129; access_log access.log short; client_max_body_size 0;
            location / { proxy_pass http://127.0.0.1:5000; } } }' >nginx.conf
        nginx -p $PWD -c nginx.conf -e stderr & trap "kill $! $registry" EXIT
        rm /etc/hosts; echo '127.0.0.1 near.test' >/etc/hosts
        via='env HTTP_PROXY=http://127.0.0.1:3128 https_proxy=http://127.0.0.1:3129 NO_PROXY=near.test'
        up --insecure-registry far.test --insecure-registry near.test:5000; soon curl -f http://127.0.0.1:3128/v2/
        # Only the proxy reaches far.test. It refuses tunnels, so plain HTTP follows.
        docker tag busybox far.test/own; docker push far.test/own
        soon grep '^3129 CONNECT far.test:443 ' access.log
        soon grep '^3128 PUT http://far.test/v2/own/manifests/latest ' access.log
        docker pull near.test:5000/own; docker pull far.test/own
        no_match near.test access.log
        down"#,
        );
    }
}
