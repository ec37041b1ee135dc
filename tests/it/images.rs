//! Images made of containers, carried in archives, and removed.

use crate::flags::{on_host, play, play_with_restart};
use crate::harness::with_hosts;
use crate::registry::{REGISTRY, Registry, Users, noise_layer};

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
    crate::flags::play(
        r#"
        shoal run --name box busybox sh -ec 'long=$(printf %0255d 0); deep=$long/$long/$long/$long/$long
            mkdir d; (cd d; touch $(seq 4500)); cp -al d twins
            for level in $(seq 49); do mkdir -p top/$deep; mv d/* top/$deep; rmdir d; mv top d; done'
        fails 'paths of the files exceed' shoal diff box
        fails '' curl -so /dev/null --unix-socket $socket http://x/containers/box/export
        "#,
    );
}
