//! Services whose image comes from a registry.

use crate::harness::registry::{NOBODY, REGISTRY, Registry, Users};
use crate::harness::{TestCluster, eventually, with_hosts};

const TASK: &str = "--stop-signal SIGKILL";

/// Creates a cluster whose daemons may use the registry without TLS.
fn with_registry<F>(users: Users, body: F)
where
    F: AsyncFnOnce(&mut TestCluster, Registry),
{
    let nobody = format!("{NOBODY}:5000");
    let args = ["--insecure-registry", REGISTRY, "--insecure-registry", &nobody];
    with_hosts(1, 2, &args, async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(3).await;
        let registry = Registry::start(test, users).await;
        body(test, registry).await;
    });
}

/// Waits until `svc ps` shows these words in one row, and `svc explain` the last of them.
async fn is_told(test: &TestCluster, service: &str, words: &[&str]) {
    eventually(&format!("`{service}` says {words:?}"), async || {
        let line =
            format!("svc ps {service} --no-trunc --format {{{{.CurrentState}}}}|{{{{.Error}}}}");
        let shown = test.shoal("manager1", &line).await;
        let is_shown = shown.lines().any(|row| words.iter().all(|word| row.contains(word)));
        let explained = test.shoal("manager1", &format!("svc explain {service}")).await;
        if is_shown && explained.contains(words[words.len() - 1]) {
            Ok(())
        } else {
            Err(format!("{shown}\n{explained}"))
        }
    })
    .await;
}

/// The image in a service's spec.
async fn image_of(test: &TestCluster, service: &str) -> String {
    let line =
        format!("svc inspect {service} --format {{{{.Spec.TaskTemplate.ContainerSpec.Image}}}}");
    test.shoal("manager1", &line).await.trim().to_owned()
}

#[test]
fn root_plain_registry_that_was_not_declared_names_the_flag() {
    with_hosts(1, 0, &[], async |test| {
        let registry = Registry::start(test, Users::Open).await;
        registry.push("web", "1", &[]);
        let refusal = test.refused("manager1", &format!("pull {REGISTRY}/web:1")).await;
        assert!(refusal.contains("--insecure-registry"), "{refusal}");
        assert!(refusal.contains(REGISTRY), "{refusal}");
        registry.stop(test).await;
    });
}

/// Runs the client on `manager1` with a separate user configuration. Returns whether it succeeded,
/// and all its output.
async fn as_user(test: &TestCluster, args: &[&str], input: &str) -> (bool, String) {
    use tokio::io::AsyncWriteExt;
    let mut command = test.cluster().host("manager1").unwrap().client(args);
    let mut client = command
        .env("DOCKER_CONFIG", test.dir().join("user"))
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = client.stdin.take().unwrap();
    // Ignore write errors, because a client that reads no input may have exited already.
    drop(stdin.write_all(input.as_bytes()).await);
    drop(stdin);
    let output = client.wait_with_output().await.unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&printed).into_owned())
}

#[test]
fn root_credentials_open_a_registry_for_pulls_and_for_the_nodes_of_a_service() {
    with_registry(Users::Basic, async |test, registry| {
        registry.push("team/secret", "1", &[]);
        let image = format!("{REGISTRY}/team/secret:1");
        let (ok, output) = as_user(test, &["pull", &image], "").await;
        assert!(!ok && output.contains("pull access denied"), "{output}");

        let login = ["login", "-u", "user", "--password-stdin", REGISTRY];
        let (ok, output) = as_user(test, &login, "wrong\n").await;
        assert!(!ok && output.contains("unauthorized"), "{output}");
        assert!(!test.dir().join("user/config.json").exists());
        let (ok, output) = as_user(test, &login, "myPassword\n").await;
        assert!(ok && output.contains("Login Succeeded"), "{output}");

        // Without `--with-registry-auth` no node has credentials for the registry, and with it all
        // nodes do.
        let create = |name: &'static str, flags: &[&'static str]| {
            let mut args = vec!["svc", "create", "--name", name, "--mode", "global"];
            args.extend(flags);
            args.extend(["--stop-signal", "SIGKILL"]);
            args.into_iter().map(str::to_owned).collect::<Vec<_>>()
        };
        let run = |mut args: Vec<String>| {
            args.extend([image.clone(), "sleep".to_owned(), "100000".to_owned()]);
            args
        };
        let closed = run(create("closed", &["-d"]));
        let closed: Vec<&str> = closed.iter().map(String::as_str).collect();
        let (ok, output) = as_user(test, &closed, "").await;
        assert!(ok, "{output}");
        is_told(test, "closed", &["Rejected", "pull access denied"]).await;
        let open = run(create("open", &["--with-registry-auth"]));
        let open: Vec<&str> = open.iter().map(String::as_str).collect();
        let (ok, output) = as_user(test, &open, "").await;
        assert!(ok, "{output}");
        assert_eq!(test.running("manager1", "open").await.len(), 3);

        // The credentials are never shown, and never stored on a worker's disk.
        let shown = test.docker("manager1", &["service", "inspect", "open"]).await;
        let secrets = ["myPassword", "bXlQYXNzd29yZA", "dXNlcjpteVBhc3N3b3Jk", "registrytoken"];
        for secret in secrets {
            assert!(!shown.contains(secret), "{shown}");
            for host in ["manager1", "worker1", "worker2"] {
                let data = test.cluster().host(host).unwrap().dir.clone();
                let grep = ["-r", "-l", "-a", secret, "--exclude=busybox"];
                let found = std::process::Command::new("grep")
                    .args(grep)
                    .arg(data.join("data"))
                    .arg(data.join("daemon.log"))
                    .output()
                    .unwrap();
                assert!(found.stdout.is_empty(), "{}", String::from_utf8_lossy(&found.stdout));
            }
        }
        // An update by a user without credentials keeps the service's stored ones: another image of
        // the registry is pulled with them.
        registry.push("team/secret", "2", &[]);
        let line = format!("svc update --image {REGISTRY}/team/secret:2 open");
        test.shoal("manager1", &line).await;
        test.wait_running("manager1", "open", 3).await;
        // Docker's own client can log in and pass the credentials on too.
        let (ok, _, output) =
            test.try_docker("manager1", &["login", "-u", "user", "-p", "nonsense", REGISTRY]).await;
        assert!(!ok && output.contains("unauthorized"), "{output}");
        test.docker("manager1", &["login", "-u", "user", "-p", "myPassword", REGISTRY]).await;
        let other = format!("{REGISTRY}/team/secret:2");
        let args = ["service", "create", "-d", "--name", "docker", "--with-registry-auth", &other];
        test.docker("manager1", &args).await;

        let (ok, output) = as_user(test, &["pull", "-q", &image], "").await;
        assert!(ok, "{output}");
        let (ok, output) = as_user(test, &["logout", REGISTRY], "").await;
        assert!(ok && output.contains("Removing login credentials"), "{output}");
        let file = std::fs::read_to_string(test.dir().join("user/config.json")).unwrap();
        assert!(!file.contains(REGISTRY), "{file}");
        let (ok, output) = as_user(test, &["pull", &image], "").await;
        assert!(!ok && output.contains("pull access denied"), "{output}");
        registry.stop(test).await;
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_service_is_pulled_on_every_node_and_a_wrong_image_says_why() {
        with_registry(Users::Open, async |test, registry| {
            let blobs = registry.push("team/web", "1", &[]);
            let line = format!(
                "svc create --name web --mode global {TASK} {REGISTRY}/team/web:1 sleep 100000"
            );
            test.shoal("manager1", &line).await;
            assert_eq!(test.running("manager1", "web").await.len(), 3);

            // A tag that has not been pushed yet.
            let line = format!(
                "svc create -d --name early --replicas 2 {TASK} {REGISTRY}/team/web:2 sleep 100000"
            );
            test.shoal("manager1", &line).await;
            is_told(test, "early", &["Rejected", "manifest unknown"]).await;
            registry.push("team/web", "2", &[]);
            test.wait_running("manager1", "early", 2).await;

            // The image names a registry at whose address nothing answers.
            let line = format!(
                "svc create -d --name far --replicas 1 {TASK} {NOBODY}:5000/web:1 sleep 100000"
            );
            test.shoal("manager1", &line).await;
            let address = format!("failed to reach the registry `{NOBODY}:5000`");
            is_told(test, "far", &[&address]).await;

            // A layer that does not match its manifest.
            let (layer, _) = crate::harness::registry::noise_layer("noise", 1 << 20);
            let digests = registry.push("team/bad", "1", &[layer]);
            let blob = registry.blob_file(digests.last().unwrap());
            let mut bytes = std::fs::read(&blob).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 0xff;
            std::fs::write(&blob, bytes).unwrap();
            let line = format!(
                "svc create -d --name bad --replicas 1 {TASK} {REGISTRY}/team/bad:1 sleep 100000"
            );
            test.shoal("manager1", &line).await;
            is_told(test, "bad", &["but its manifest specifies"]).await;
            assert!(test.running("manager1", "bad").await.is_empty());
            // The image is named by a digest that the registry does not have.
            let none = crate::harness::registry::sha256(b"nothing");
            let line = format!(
                "svc create -d --name none --replicas 1 {TASK} {REGISTRY}/team/web@{none} sleep 100000"
            );
            test.shoal("manager1", &line).await;
            is_told(test, "none", &["Rejected", "not found"]).await;
            // The image is named by a digest that the registry has.
            let line = format!(
                "svc create --name pinned --replicas 1 {TASK} {REGISTRY}/team/web@{} sleep 100000",
                blobs[0]
            );
            test.shoal("manager1", &line).await;
            registry.stop(test).await;
        });
    }

    #[test]
    fn root_tag_is_pinned_when_the_service_is_made_so_that_all_tasks_run_one_image() {
        with_registry(Users::Open, async |test, registry| {
            let name = format!("{REGISTRY}/team/web:1");
            let first = registry.push("team/web", "1", &[])[0].clone();
            let line = format!("svc create --name web {TASK} {name} sleep 100000");
            test.shoal("manager1", &line).await;
            let pinned = format!("{name}@{first}");
            assert_eq!(image_of(test, "web").await, pinned);
            let listed = "svc ls --filter name=web --format {{.Image}}";
            assert_eq!(test.shoal("manager1", listed).await.trim(), name);

            // Move the tag to another image. Tasks that start later must still run the same image
            // as the first task.
            let (layer, _) = crate::harness::registry::noise_layer("noise", 1 << 10);
            let second = registry.push("team/web", "1", &[layer])[0].clone();
            assert_ne!(first, second);
            test.shoal("manager1", "svc scale web=3").await;
            let rows = test.wait_running("manager1", "web", 3).await;
            assert_eq!(TestCluster::per_node(&rows).len(), 3, "{rows:?}");
            for host in ["manager1", "worker1", "worker2"] {
                let images = test.shoal(host, "images --digests").await;
                assert!(images.contains(&first) && !images.contains(&second), "{images}");
            }

            // Only an update that names the image again gets the new one.
            let line = format!("svc update --image {name} web");
            test.shoal("manager1", &line).await;
            assert_eq!(image_of(test, "web").await, format!("{name}@{second}"));

            // Docker's client asks the daemon for the digest in the same way, and pins the image
            // too.
            test.docker("manager1", &["service", "create", "-d", "--name", "docked", &name]).await;
            assert_eq!(image_of(test, "docked").await, format!("{name}@{second}"));

            let line = format!("svc create -d --no-resolve-image --name loose {name} sleep 100000");
            test.shoal("manager1", &line).await;
            assert_eq!(image_of(test, "loose").await, name);

            // An image that no registry has is pinned too.
            let host = test.cluster().host("manager1").unwrap();
            let mut create = host.client(["svc", "create", "-d", "--name", "home", "busybox"]);
            let made = create.output().await.unwrap();
            let stderr = String::from_utf8_lossy(&made.stderr).into_owned();
            assert!(made.status.success(), "{stderr}");
            assert_eq!(stderr, "");
            assert!(image_of(test, "home").await.starts_with("busybox:latest@sha256:"));
            registry.stop(test).await;
        });
    }
}
