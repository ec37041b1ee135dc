//! `docker cp` sees the files that the container sees, and never the host's.

use crate::harness::socket::{connect, request, status};
use crate::harness::{eventually, script, with_hosts};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;

#[test]
fn root_cp_reaches_the_mounts_of_a_stopped_container() {
    with_hosts(1, 0, &[], async |test| {
        let script = script!("copies.sh", "mounts_of_a_stopped_container");
        assert_eq!(test.docker_script(script).await, "conf\none\ntwo\nthree\ntwo\ntwo\n1\n");
        let host = test.cluster().host("manager1").unwrap();
        let mounts = host.run(["cat", "/proc/self/mountinfo"]).await.unwrap();
        assert!(!mounts.contains("/data/containers/"), "{mounts}");
    });
}

#[test]
fn root_cp_writes_only_where_the_container_could() {
    with_hosts(1, 0, &[], async |test| {
        let script = "
            echo x >file
            docker create --name box --read-only -v rw:/rw -v ro:/ro:ro --tmpfs /mem -v in:/mem/in \
                busybox sleep 1000";
        test.docker_script(script).await;
        let attempts = "
            for dir in / /ro /mem /mem/in /rw; do
                if docker cp file box:$dir 2>said; then echo $dir; else grep -q 'marked read-only' said; fi
            done";
        assert_eq!(test.docker_script(attempts).await, "/mem/in\n/rw\n");
        let script = "docker start box; docker exec box cat /rw/file /mem/in/file";
        assert_eq!(test.docker_script(script).await, "box\nx\nx\n");
        assert_eq!(test.docker_script(attempts).await, "/mem\n/mem/in\n/rw\n");
    });
}

#[test]
fn root_cp_keeps_the_links_of_an_image_inside() {
    with_hosts(1, 0, &[], async |test| {
        let script = script!("copies.sh", "links_of_an_image");
        assert_eq!(test.docker_script(script).await, "x\ny\n");
    });
}

#[test]
fn root_cp_stays_inside_while_a_container_swaps_links() {
    with_hosts(1, 0, &[], async |test| {
        let script = r#"
            mkdir -m 700 host; echo classified >host/secret
            mkdir -m 777 dir; echo x >dir/secret; tar cf upload.tar dir
            docker create --name stopped -v vol:/vol -v inner:/vol/dir/inner busybox true
            docker run -d --name running -v vol:/vol -w /vol busybox sh -c \
                "while :; do rm -rf dir; busybox ln -s $PWD/host dir; rm -rf dir; mkdir dir; done""#;
        test.docker_script(script).await;
        let upload = std::fs::read(test.dir().join("upload.tar")).unwrap();
        for name in ["running", "stopped"] {
            let mut written = 0;
            eventually("twenty copies succeed", async || {
                let path = format!("/containers/{name}/archive?path=/vol");
                let (code, text) = request(test, &format!("PUT {path}"), &upload);
                let (_, read) = request(test, &format!("GET {path}/dir/secret"), "");
                assert!(!read.contains("classified"));
                written += u32::from(code == 200);
                if written == 20 { Ok(()) } else { Err(text) }
            })
            .await;
        }
        assert_eq!(test.docker_script("ls host; cat host/secret").await, "secret\nclassified\n");
        assert_eq!(test.dir().join("host").metadata().unwrap().mode() & 0o777, 0o700);
    });
}

#[test]
fn root_cp_refuses_oversized_headers_before_reading_them() {
    use tar::EntryType::{GNULongLink, GNULongName, XGlobalHeader, XHeader};
    with_hosts(1, 0, &[], async |test| {
        test.docker_script("docker create --name box busybox true").await;
        for kind in [GNULongName, GNULongLink, XHeader, XGlobalHeader] {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_size(4 << 30);
            header.set_cksum();
            let (code, text) =
                request(test, "PUT /containers/box/archive?path=/", header.as_bytes());
            assert!(code == 400 && text.contains("limit of"), "{kind:?}: {text}");
        }
    });
}

#[test]
fn root_a_start_waits_for_a_copy_in_progress() {
    with_hosts(1, 0, &[], async |test| {
        let script = "
            mkdir host var; touch host/first; echo last >var/last; tar cf upload.tar host/first var/last
            docker create --name box busybox cat /var/last >/dev/null";
        test.docker_script(script).await;
        let upload = std::fs::read(test.dir().join("upload.tar")).unwrap();
        let mut copy = connect(test);
        let mut start = connect(test);
        let length = upload.len();
        write!(
            copy,
            "PUT /containers/box/archive?path=/ HTTP/1.1\r\nContent-Length: {length}\r\n\r\n"
        )
        .unwrap();
        copy.write_all(&upload[..512]).unwrap();
        eventually("the first file is written", async || {
            match request(test, "GET /containers/box/archive?path=/host/first", "") {
                (200, _) => Ok(()),
                (_, text) => Err(text),
            }
        })
        .await;
        start.write_all(b"POST /containers/box/start HTTP/1.1\r\n\r\n").unwrap();
        // Run another container to completion before the copy continues, which gives the pending
        // start time to proceed.
        test.shoal("manager1", "run --rm busybox true").await;
        copy.write_all(&upload[512..]).unwrap();
        assert_eq!((status(&mut copy), status(&mut start)), (200, 204));
        assert_eq!(test.docker_script("docker wait box; docker logs box").await, "0\nlast\n");
    });
}

#[test]
fn root_cp_rescues_files_from_a_container_with_a_broken_mount() {
    with_hosts(1, 0, &[], async |test| {
        let script = "
            touch conf
            docker run --name box -v $PWD/conf:/conf busybox sh -c 'echo kept >/file'
            rm conf; mkdir conf
            docker cp box:/file - | tar xO";
        assert_eq!(test.docker_script(script).await, "kept\n");
    });
}

#[test]
fn root_cp_keeps_a_file_that_is_archived_twice() {
    with_hosts(1, 0, &[], async |test| {
        let script = "
            echo kept >file; ln file other
            docker create --name box busybox true >/dev/null
            tar c file file | docker cp - box:/
            docker cp box:/file - | tar xO";
        assert_eq!(test.docker_script(script).await, "kept\n");
    });
}
