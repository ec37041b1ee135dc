//! Pushes to the real `docker-registry`, and pushes and pulls through a server that misbehaves.

use crate::fixture::{Fixture, Tar, chain, config, docker_archive, gzip, names};
use crate::meddler::{Forward, Meddler, Message};
use crate::push::Repository;
use crate::registry::{Registry, big_layer, pull, reference};
use parking_lot::Mutex;
use serde_json::{Value, json};
use shoal_image::{
    Codec, Digest, Image, ProgressSink, Push, PushError, Pushed, Reference, RegistryAuth, sha256,
};
use shoal_model::spec::Platform;
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// Creates a store with an image whose layers are not compressed. The first layer spans three
/// blocks.
async fn home_made() -> (Fixture, Image) {
    with_image(Fixture::new()).await
}

async fn with_image(fixture: Fixture) -> (Fixture, Image) {
    let layers = [big_layer(1), Tar::new().file("f", &[7; 90_000]).finish()];
    let image = load(&fixture, docker_archive("own:1", &layers)).await;
    (fixture, image)
}

async fn load(fixture: &Fixture, archive: Vec<u8>) -> Image {
    fixture.store.load(Cursor::new(archive), ProgressSink::none()).await.unwrap().remove(0).image
}

async fn save(fixture: &Fixture, name: &str, platforms: &[Platform]) -> Vec<u8> {
    let mut archive = fixture.store.save_platforms(&[name], platforms).unwrap().1;
    let mut bytes = Vec::new();
    while let Some(chunk) = archive.recv().await {
        bytes.extend_from_slice(&chunk.unwrap());
    }
    bytes
}

async fn push(
    fixture: &Fixture,
    image: &Image,
    to: &Reference,
    how: Push,
) -> Result<Pushed, PushError> {
    fixture.store.push(image, to, how, ProgressSink::none()).await
}

async fn pushed(fixture: &Fixture, image: &Image, to: &Reference) -> Digest {
    push(fixture, image, to, Push::default()).await.unwrap().digest
}

fn platform(architecture: &str) -> Platform {
    Platform { os: "linux".to_owned(), architecture: architecture.to_owned() }
}

fn honest(request: Message, forward: Forward<'_>) -> Option<Message> {
    Some(forward(request))
}

/// Returns a closure that returns `true` only the first time it is called.
fn once() -> impl Fn() -> bool + Send + Sync {
    let is_first = AtomicBool::new(true);
    move || is_first.swap(false, Ordering::Relaxed)
}

/// Pushes an index with manifests for this machine's platform, s390x and riscv64. Returns the
/// digests of the index and of the manifests.
fn three_platforms(registry: &Registry, name: &str) -> (Digest, Vec<Digest>) {
    let repository = Repository { host: &registry.host, name, user: None };
    let own = Platform::of_this_binary().architecture;
    let manifests = [own.as_str(), "s390x", "riscv64"].map(|architecture| {
        let layer = Tar::new().file(architecture, b"x").finish();
        let mut config: Value = serde_json::from_slice(&config(std::slice::from_ref(&layer))).unwrap();
        config["architecture"] = architecture.into();
        let config = repository.blob(config.to_string().as_bytes(), "application/vnd.oci.image.config.v1+json");
        let layer = repository.blob(&layer, "application/vnd.oci.image.layer.v1.tar");
        let text = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]});
        let text = format!("{text:#}");
        repository.manifest(&sha256(&text).to_string(), text.as_bytes(), MANIFEST);
        let platform = json!({"os": "linux", "architecture": architecture});
        json!({"mediaType": MANIFEST, "digest": sha256(&text), "size": text.len(), "platform": platform})
    });
    let index =
        format!("{:#}", json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}));
    repository.manifest("1", index.as_bytes(), INDEX);
    (
        sha256(index),
        manifests.iter().map(|one| one["digest"].as_str().unwrap().parse().unwrap()).collect(),
    )
}

#[tokio::test]
async fn a_push_has_the_same_digest_each_time_and_sends_each_layer_once() {
    let registry = Registry::start(false).await;
    let front = Meddler::start(&registry.host, honest);
    let ((fixture, image), (twin, _)) = (home_made().await, home_made().await);
    let name = reference(&front.host, "web");
    let digest = pushed(&fixture, &image, &name).await;
    let plain: u64 = image.layers.iter().map(|layer| layer.blob_bytes).sum();
    assert!((2 << 20..plain - 80_000).contains(&(front.uploaded() as u64)));
    let known = fixture.store.resolve("own:1").unwrap();
    assert_eq!(known.repo_digests, [name.with_digest(digest.clone()).familiar()]);
    assert_eq!(pushed(&fixture, &image, &name).await, digest);
    assert_eq!(pushed(&twin, &image, &name).await, digest);
    assert_eq!(pushed(&fixture, &image, &reference(&front.host, "mounted")).await, digest);
    assert_eq!(front.uploaded(), 0);
    pull(&fixture, &name).await.unwrap();
    assert!(!front.seen().iter().any(|one| one.is("GET", "/blobs/")), "its own layers came back");
    let other = Fixture::new();
    let pulled = pull(&other, &reference(&registry.host, "mounted")).await.unwrap();
    assert_eq!((&pulled.id, &pulled.manifest), (&image.id, &digest));
    assert_eq!(names(&fixture.root().join("tmp")), [""; 0]);
}

#[tokio::test]
async fn an_image_that_was_made_and_pushed_here_is_saved_under_its_digest() {
    let registry = Registry::start(false).await;
    let (fixture, image) = home_made().await;
    let name = reference(&registry.host, "web");
    for codec in [Codec::Gzip, Codec::Zstd] {
        let how = Push { codec, ..Push::default() };
        let digest = push(&fixture, &image, &name, how).await.unwrap().digest;
        let by_digest = name.with_digest(digest.clone()).familiar();
        let loaded = load(&Fixture::new(), save(&fixture, &by_digest, &[]).await).await;
        assert_eq!((&loaded.id, &loaded.manifest), (&image.id, &digest));
        assert_eq!(loaded.repo_digests, [by_digest]);
    }
    assert_eq!(names(&fixture.root().join("tmp")), [""; 0]);
}

#[tokio::test]
async fn zstd_layers_are_made_and_passed_on() {
    let registry = Registry::start(false).await;
    let (fixture, image) = home_made().await;
    let other = Fixture::new();
    let name = reference(&registry.host, "web");
    let gzipped = pushed(&fixture, &image, &name).await;
    let how = Push { codec: Codec::Zstd, ..Push::default() };
    let digest = push(&fixture, &image, &name, how).await.unwrap().digest;
    assert_ne!(digest, gzipped);
    let pulled = pull(&other, &name).await.unwrap();
    assert!(pulled.layers.iter().all(|layer| layer.media_type.ends_with("tar+zstd")));
    assert_eq!(pushed(&other, &pulled, &reference(&registry.host, "again")).await, digest);
}

#[tokio::test]
async fn what_was_pulled_keeps_its_index_wherever_all_platforms_can_be_had() {
    let first = Registry::start(false).await;
    let second = Registry::start(false).await;
    let fixture = Fixture::new();
    let docker = first.push("docker", &[Tar::new().file("f", b"x").finish()], None);
    let image = pull(&fixture, &reference(&first.host, "docker")).await.unwrap();
    assert_eq!(pushed(&fixture, &image, &reference(&second.host, "docker")).await, docker);

    let (index, manifests) = three_platforms(&first, "web");
    let image = pull(&fixture, &reference(&first.host, "web")).await.unwrap();
    let renamed = reference(&first.host, "renamed");
    assert_eq!(pushed(&fixture, &image, &renamed).await, index);
    let far = reference(&second.host, "web");
    let alone = push(&fixture, &image, &far, Push::default()).await.unwrap();
    assert_eq!(alone.digest, manifests[0]);
    assert_eq!(alone.instead_of.unwrap()["digest"], index.to_string());
    let only = |architecture| Push { platform: Some(platform(architecture)), ..Push::default() };
    let absent = push(&fixture, &image, &far, only("s390x")).await.unwrap_err();
    assert!(chain(&absent).contains("does not match the specified platform (linux/s390x)"));
    for architecture in ["s390x", "riscv64"] {
        fixture
            .store
            .pull(&renamed, &platform(architecture), None, ProgressSink::none())
            .await
            .unwrap();
    }
    assert_eq!(push(&fixture, &image, &far, only("s390x")).await.unwrap().digest, manifests[1]);
    assert_eq!(pushed(&fixture, &image, &far).await, index);
}

#[tokio::test]
async fn archives_carry_all_platforms_and_the_digests_that_they_prove() {
    let registry = Registry::start(false).await;
    let fixture = Fixture::new();
    let (index, _) = three_platforms(&registry, "web");
    let name = reference(&registry.host, "web");
    let image = pull(&fixture, &name).await.unwrap();
    let by_digest = name.with_digest(index.clone()).familiar();
    let pinned = load(&Fixture::new(), save(&fixture, &by_digest, &[]).await).await;
    assert_eq!((pinned.repo_tags, pinned.repo_digests), (vec![], vec![by_digest]));
    for architecture in ["s390x", "riscv64"] {
        fixture
            .store
            .pull(&name, &platform(architecture), None, ProgressSink::none())
            .await
            .unwrap();
    }
    let other = Fixture::new();
    let text = name.familiar();
    let loaded = load(&other, save(&fixture, &text, &[]).await).await;
    assert_eq!(loaded.id, image.id, "this machine's platform is the one that runs");
    other.store.collect_garbage().await.unwrap();
    assert_eq!(pushed(&other, &loaded, &reference(&registry.host, "carried")).await, index);

    let third = Fixture::new();
    let two = [platform("s390x"), platform("riscv64")];
    let loaded = load(&third, save(&other, &text, &two).await).await;
    let variants = third.store.variants(&loaded).unwrap().list;
    assert!(variants.len() == 2 && variants.iter().all(|one| one.is_available()));
    third.store.remove(&text, Default::default()).await.unwrap();
    third.assert_empty();
}

#[tokio::test]
async fn a_broken_upload_goes_on_where_the_registry_says() {
    let registry = Registry::start(false).await;
    let (fixture, image) = home_made().await;
    let is_first = once();
    let arrived = Mutex::new(None);
    let front = Meddler::start(&registry.host, move |request, forward| {
        if request.body.len() > 2 << 20 && is_first() {
            *arrived.lock() = Some(forward(request.clone().with_body(&request.body[..1_500_000])));
            return None;
        }
        // Debian's registry reports an upload's progress only at the `Location` of its last
        // response. The client never received that response, so rewrite its status request to use
        // that location.
        let arrived = arrived.lock().clone().filter(|_| request.is("GET", "/uploads/"));
        let Some(arrived) = arrived else { return Some(forward(request)) };
        Some(forward(Message {
            line: format!("GET {} HTTP/1.1", arrived.header("location")),
            ..request
        }))
    });
    pushed(&fixture, &image, &reference(&front.host, "web")).await;
    let seen = front.seen();
    let rest = seen.iter().find(|one| one.header("content-range").starts_with("1500000-"));
    assert!(rest.unwrap().body.len() < 700_000);
    assert_eq!(
        pull(&Fixture::new(), &reference(&registry.host, "web")).await.unwrap().id,
        image.id
    );
}

#[tokio::test]
async fn lost_answers_and_a_limit_on_requests_do_not_end_a_push() {
    let registry = Registry::start(false).await;
    let (fixture, image) = home_made().await;
    let firsts = ["HEAD", "POST", "PATCH", "PUT"].map(|method| (method, once()));
    let front = Meddler::start(&registry.host, move |request, forward| {
        if request.body.len() > 1 << 20 {
            return Some(Message::answer(413, &[]));
        }
        let is_lost = firsts.iter().any(|(method, is_first)| request.is(method, "") && is_first());
        let response = forward(request);
        (!is_lost).then_some(response)
    });
    pushed(&fixture, &image, &reference(&front.host, "web")).await;
    assert_eq!(
        pull(&Fixture::new(), &reference(&registry.host, "web")).await.unwrap().id,
        image.id
    );
}

#[tokio::test]
async fn a_busy_registry_is_left_alone_as_long_as_it_asks() {
    let registry = Registry::start(false).await;
    let (fixture, image) = home_made().await;
    let refused = Mutex::new(std::collections::BTreeMap::<String, Instant>::new());
    let front = Meddler::start(&registry.host, move |request, forward| {
        if !request.line.contains("/manifests/") {
            return Some(forward(request));
        }
        Some(match refused.lock().insert(request.line.clone(), Instant::now()) {
            None => Message::answer(429, &[("retry-after", "1")]),
            Some(at) if at.elapsed() < Duration::from_secs(1) => Message::answer(403, &[]),
            Some(_) => forward(request),
        })
    });
    pushed(&fixture, &image, &reference(&front.host, "web")).await;
    pull(&Fixture::new(), &reference(&front.host, "web")).await.unwrap();
}

type Fault = fn(Message, Forward<'_>) -> Option<Message>;

fn circle(request: Message, _: Forward<'_>) -> Option<Message> {
    Some(Message::answer(307, &[("location", request.path())]))
}

fn wrong_digest(request: Message, forward: Forward<'_>) -> Option<Message> {
    Some(forward(request).with("docker-content-digest", &sha256("other").to_string()))
}

/// Starts a server in front of `registry` that applies `fault` to the requests with this method and
/// path, and forwards all others unchanged.
fn faulty(
    registry: &Registry,
    (method, path): (&'static str, &'static str),
    fault: Fault,
) -> Meddler {
    Meddler::start(&registry.host, move |request, forward| {
        if request.is(method, path) { fault(request, forward) } else { honest(request, forward) }
    })
}

#[tokio::test]
async fn a_push_to_a_registry_that_lies_or_resets_fails_with_the_reason() {
    let registry = Registry::start(false).await;
    let (fixture, image) = with_image(Fixture::impatient()).await;
    let cases: [(_, Fault, _); 7] = [
        (("PATCH", ""), circle, "too many redirects"),
        (("PATCH", ""), |_, _| None, "was interrupted 1 times"),
        (("PATCH", ""), |_, _| Some(Message::answer(413, &[])), "413"),
        (("POST", ""), |_, _| Some(Message::answer(202, &[])), "not return an upload location"),
        (("PUT", "/uploads/"), wrong_digest, "does not match"),
        (("PUT", "/manifests/"), wrong_digest, "does not match"),
        (("HEAD", ""), |_, _| Some(Message::answer(200, &[])), "blob unknown"),
    ];
    for (number, (request, fault, expected)) in cases.into_iter().enumerate() {
        let name = reference(&faulty(&registry, request, fault).host, &format!("web{number}"));
        let message = chain(&push(&fixture, &image, &name, Push::default()).await.unwrap_err());
        assert!(message.contains(expected), "{request:?}: {message}");
    }
    assert_eq!(fixture.store.resolve("own:1").unwrap().repo_digests, [""; 0]);
    let blob = fixture.root().join("blobs/sha256").join(image.layers[0].blob.hex());
    std::fs::write(blob, b"rubbish").unwrap();
    let damaged = push(&fixture, &image, &reference(&registry.host, "web"), Push::default()).await;
    assert!(chain(&damaged.unwrap_err()).contains("is damaged"));
}

/// Sets one JSON value in the manifest of a response, and updates the response's digest to match.
fn edited(response: Message, pointer: &str, value: Value) -> Option<Message> {
    let mut manifest: Value = serde_json::from_slice(&response.body).unwrap();
    *manifest.pointer_mut(pointer).unwrap() = value;
    let text = manifest.to_string();
    Some(
        response
            .with_body(text.as_bytes())
            .with("docker-content-digest", &sha256(&text).to_string()),
    )
}

#[tokio::test]
async fn a_pull_from_a_registry_that_lies_or_resets_leaves_nothing() {
    let registry = Registry::start(false).await;
    let (source, image) = home_made().await;
    let fixture = Fixture::impatient();
    pushed(&source, &image, &reference(&registry.host, "web")).await;
    let manifest = ("GET", "/manifests/");
    let blob = ("GET", "/blobs/");
    let cases: [(_, Fault, _); 10] = [
        (manifest, circle, "too many redirects"),
        (blob, circle, "too many redirects"),
        (blob, |_, _| None, "was interrupted 1 times"),
        (manifest, wrong_digest, "does not match"),
        (blob, |r, f| Some(f(r).with_body(&[b' '; 9000])), "does not match"),
        (manifest, |r, f| edited(f(r), "/layers/0/size", 1000.into()), "more than the 1000 bytes"),
        (manifest, |r, f| edited(f(r), "/layers/0/size", (1_u64 << 24).into()), "416"),
        (manifest, |r, f| edited(f(r), "/layers/0/size", (1_u64 << 40).into()), "than the limit"),
        (
            manifest,
            |r, f| edited(f(r), "/config/size", (1_u64 << 40).into()),
            "more than the limit",
        ),
        (
            manifest,
            |r, f| edited(f(r), "/config/mediaType", "a/chart".into()),
            "not a container image",
        ),
    ];
    for (request, fault, expected) in cases {
        let name = reference(&faulty(&registry, request, fault).host, "web");
        let message = chain(&pull(&fixture, &name).await.unwrap_err());
        assert!(message.contains(expected), "{request:?}: {message}");
        assert!(fixture.store.list().is_empty());
    }
    // Wrong media types do not fail a pull, because the content decides what a document or a layer
    // is.
    let fault: Fault = |r, f| {
        let zstd = "application/vnd.oci.image.layer.v1.tar+zstd";
        edited(f(r).with("content-type", "text/html"), "/layers/0/mediaType", zstd.into())
    };
    let name = reference(&faulty(&registry, manifest, fault).host, "web");
    assert_eq!(pull(&fixture, &name).await.unwrap().id, image.id);
}

/// Runs `work` against a registry that hangs on the first matching `request`, and advances the
/// clock by ten minutes once it hangs. The hung request is released when `work` has finished.
async fn with_stall<T>(
    registry: &Registry,
    request: (&'static str, &'static str),
    work: impl AsyncFnOnce(Reference) -> T,
) -> T {
    let is_first = once();
    let stalled = Arc::new(tokio::sync::Notify::new());
    let (_awake, asleep) = std::sync::mpsc::channel::<()>();
    let tell = Arc::clone(&stalled);
    let asleep = Mutex::new(asleep);
    let front = Meddler::start(&registry.host, move |got, forward| {
        if got.is(request.0, request.1) && is_first() {
            tell.notify_one();
            asleep.lock().recv().ok()?;
        }
        Some(forward(got))
    });
    let clock = async {
        stalled.notified().await;
        tokio::time::pause();
        for _ in 0..2 {
            tokio::time::advance(Duration::from_secs(300)).await;
            tokio::task::yield_now().await;
        }
        tokio::time::resume();
    };
    tokio::join!(work(reference(&front.host, "web")), clock).0
}

#[tokio::test]
async fn a_stalled_transfer_is_given_up_and_tried_again() {
    let registry = Registry::start(false).await;
    let (fixture, image) = home_made().await;
    with_stall(&registry, ("PATCH", ""), async |name| pushed(&fixture, &image, &name).await).await;
    let other = Fixture::new();
    with_stall(&registry, ("GET", "/blobs/"), async |name| pull(&other, &name).await.unwrap())
        .await;
}

/// Simulates token authentication, requiring the scopes that the distribution specification
/// defines. A token is simply the list of its scopes.
fn with_tokens(request: Message, forward: Forward<'_>) -> Option<Message> {
    let (path, query) = request.path().split_once('?').unwrap_or((request.path(), ""));
    let form =
        [query.as_bytes(), b"&", if path == "/token" { &request.body } else { b"" }].concat();
    let values = |key: &str| -> Vec<_> {
        form_urlencoded::parse(&form)
            .filter(|(own, _)| own == key)
            .map(|(_, value)| value)
            .collect()
    };
    if path == "/token" {
        let is_known = values("refresh_token") == ["refresh"]
            || request.header("authorization").starts_with("Basic");
        let token = json!({"access_token": if is_known { values("scope").join(" ") } else { "none".into() }});
        return Some(Message::answer(200, &[]).with_body(token.to_string().as_bytes()));
    }
    let actions = match request.line.split(' ').next()? {
        "GET" | "HEAD" => "pull",
        "DELETE" => "delete",
        _ => "pull,push",
    };
    let own = path.split('/').nth(2).filter(|name| !name.is_empty());
    let mut needed: Vec<_> =
        own.iter().map(|name| format!("repository:{name}:{actions}")).collect();
    needed.extend(values("from").iter().map(|from| format!("repository:{from}:pull")));
    let token = request.header("authorization");
    if token.starts_with("Bearer") && needed.iter().all(|scope| token.contains(scope)) {
        return Some(forward(request));
    }
    let challenge =
        format!("Bearer realm=\"/token\",service=\"test\",scope=\"{}\"", needed.join(" "));
    Some(Message::answer(401, &[("www-authenticate", &challenge)]))
}

#[tokio::test]
async fn tokens_are_asked_for_pushing_mounting_and_deleting() {
    let registry = Registry::start(false).await;
    let (fixture, image) = home_made().await;
    let front = Meddler::start(&registry.host, with_tokens);
    let name = reference(&front.host, "web");
    let second = reference(&front.host, "second");
    let message = chain(&push(&fixture, &image, &name, Push::default()).await.unwrap_err());
    assert!(message.contains("push access denied"), "{message}");
    let with = |auth: &RegistryAuth| Push { auth: Some(auth.clone()), ..Push::default() };
    let basic = RegistryAuth::Basic { username: "a".to_owned(), password: "b".to_owned() };
    push(&fixture, &image, &name, with(&basic)).await.unwrap();
    assert!(front.uploaded() < 3 << 20, "a layer was sent twice");
    let identity = RegistryAuth::Identity("refresh".to_owned());
    let digest = push(&fixture, &image, &second, with(&identity)).await.unwrap().digest;
    assert_eq!(front.uploaded(), 0);
    assert_eq!(fixture.store.delete_remote(&second, Some(basic)).await.unwrap(), digest);
    let gone = pull(&fixture, &reference(&registry.host, "second")).await;
    assert!(chain(&gone.unwrap_err()).contains("not found"));
}

#[tokio::test]
async fn an_upload_location_on_another_server_gets_no_credentials() {
    let registry = Registry::start(true).await;
    let (fixture, image) = home_made().await;
    let storage = Meddler::start(&registry.host, |request, forward| {
        Some(forward(request.with("authorization", crate::registry::BASIC)))
    });
    let elsewhere = storage.host.clone();
    let front = Meddler::start(&registry.host, move |request, forward| {
        let response = forward(request);
        let location = format!("http://{elsewhere}{}", response.header("location"));
        Some(response.with("location", &location))
    });
    let auth =
        RegistryAuth::Basic { username: "user".to_owned(), password: "myPassword".to_owned() };
    let how = Push { auth: Some(auth), ..Push::default() };
    push(&fixture, &image, &reference(&front.host, "web"), how).await.unwrap();
    let seen = storage.seen();
    assert!(!seen.is_empty() && seen.iter().all(|one| one.header("authorization").is_empty()));
}

#[tokio::test]
async fn referrers_come_from_the_registry_or_from_their_tag() {
    let registry = Registry::start(false).await;
    let fixture = Fixture::new();
    let subject = registry.push("web", &[gzip(b"")], None);
    let name = reference(&registry.host, "web");
    assert_eq!(fixture.store.referrers(&name, None).await.unwrap().len(), 0);
    let (_, manifests) = three_platforms(&registry, "web");
    let listed = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [
        {"mediaType": MANIFEST, "digest": manifests[1], "size": 1, "artifactType": "a/signature"},
    ]});
    let repository = Repository { host: &registry.host, name: "web", user: None };
    repository.manifest(&format!("sha256-{}", subject.hex()), listed.to_string().as_bytes(), INDEX);
    let found = fixture.store.referrers(&name.with_digest(subject), None).await.unwrap();
    assert_eq!(found[0]["artifactType"], "a/signature");
    let front = faulty(&registry, ("GET", "/referrers/sha256:"), |_, _| {
        Some(Message::answer(200, &[]).with_body(br#"{"manifests":[{"artifactType":"a/list"}]}"#))
    });
    let found = fixture.store.referrers(&reference(&front.host, "web"), None).await.unwrap();
    assert_eq!(found[0]["artifactType"], "a/list");
}
