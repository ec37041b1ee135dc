//! Tests of names, leases and removal, and of reopening the store after damage.

use crate::fixture::{Fixture, Tar, chain, docker_archive, options};
use shoal_image::{Image, ImageStore, OpenError, ProgressSink, Reference, Removed};
use std::io::Cursor;

async fn load(store: &ImageStore, name: &str, layers: &[Vec<u8>]) -> Image {
    let archive = docker_archive(name, layers);
    let loaded = store.load(Cursor::new(archive), ProgressSink::none()).await.unwrap();
    loaded[0].image.clone()
}

fn layer(content: &[u8]) -> Vec<u8> {
    Tar::new().file("f", content).finish()
}

#[tokio::test]
async fn images_are_found_by_name_and_id_and_survive_a_restart() {
    let fixture = Fixture::new();
    let image = load(&fixture.store, "web:1", &[layer(b"x")]).await;
    fixture.store.tag(&image.id, &Reference::parse("localhost:5000/web").unwrap()).await.unwrap();
    let Fixture { dir, store } = fixture;
    assert!(matches!(ImageStore::open(options(dir.path())), Err(OpenError::InUse { .. })));
    drop(store);
    let store = ImageStore::open(options(dir.path())).unwrap();
    let id = image.id.to_string();
    for name in [
        "web:1",
        "docker.io/library/web:1",
        "localhost:5000/web:latest",
        &id,
        &id[7..20],
        &id[..20],
    ] {
        assert_eq!(store.resolve(name).unwrap().id, image.id, "{name}");
    }
    assert_eq!(store.resolve("web").unwrap_err().to_string(), "No such image: web");
    assert_eq!(chain(&store.resolve("a b").unwrap_err()), "`a b`: invalid reference format");
    store.prepare_rootfs(&image).await.unwrap();
}

#[tokio::test]
async fn past_releases_are_not_wanted_again_after_a_restart() {
    let Fixture { dir, store } = Fixture::new();
    load(&store, "web:1", &[layer(b"x")]).await;
    assert!(store.lacks_past_releases());
    store.note_past_releases(&std::collections::BTreeMap::new()).unwrap();
    drop(store);
    assert!(!ImageStore::open(options(dir.path())).unwrap().lacks_past_releases());
}

#[tokio::test]
async fn shared_layers_go_with_their_last_image() {
    let fixture = Fixture::new();
    let one = load(&fixture.store, "one:1", &[layer(b"base"), layer(b"1")]).await;
    let two = load(&fixture.store, "two:1", &[layer(b"base"), layer(b"2")]).await;
    assert_eq!(one.layers[0], two.layers[0]);
    let removed = fixture.store.remove("one:1", Default::default()).await.unwrap();
    assert_eq!(
        removed,
        [
            Removed::Untagged("one:1".to_owned()),
            Removed::Deleted(one.id.clone()),
            Removed::Deleted(one.layers[1].chain_id.clone()),
        ]
    );
    fixture.store.prepare_rootfs(&two).await.unwrap();
    fixture.store.remove(two.id.short(), Default::default()).await.unwrap();
    fixture.assert_empty();
}

#[tokio::test]
async fn an_image_in_use_stays() {
    let fixture = Fixture::new();
    let image = load(&fixture.store, "web:1", &[layer(b"x")]).await;
    fixture.store.tag(&image.id, &Reference::parse("web:2").unwrap()).await.unwrap();
    let by_id = fixture.store.remove(image.id.short(), Default::default()).await.unwrap_err();
    assert!(by_id.to_string().contains("must be forced"), "{by_id}");
    let lease = fixture.store.lease(&image, "container abc").unwrap();
    let untagged = fixture.store.remove("web:2", Default::default()).await.unwrap();
    assert_eq!(untagged, [Removed::Untagged("web:2".to_owned())]);
    let refused = fixture.store.remove("web:1", Default::default()).await.unwrap_err();
    assert!(refused.to_string().contains("container abc is using"), "{refused}");
    let forced = fixture
        .store
        .remove("web:1", shoal_image::Removal { force: true, ..Default::default() })
        .await
        .unwrap();
    assert_eq!(forced, [Removed::Untagged("web:1".to_owned())]);
    fixture.store.prepare_rootfs(&image).await.unwrap();
    drop(lease);
    fixture.store.remove(image.id.short(), Default::default()).await.unwrap();
    fixture.assert_empty();
    assert!(fixture.store.lease(&image, "late").is_err());
}

#[tokio::test]
async fn a_damaged_list_is_put_aside_and_made_anew() {
    let fixture = Fixture::new();
    load(&fixture.store, "web:1", &[layer(b"x")]).await;
    let id = fixture.store.resolve("web:1").unwrap().id;
    let Fixture { dir, store } = fixture;
    drop(store);
    let path = dir.path().join("images/index.json");
    let good = std::fs::read(&path).unwrap();
    let mut flipped = good.clone();
    *flipped.last_mut().unwrap() ^= 1;
    // The file is removed and created anew, so that it has no copy from which it could be repaired.
    let rewrite = |bytes: &[u8]| {
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, bytes).unwrap();
    };
    for bad in [&good[..good.len() / 2], &good[..10], &[], flipped.as_slice()] {
        rewrite(bad);
        let before = dir.path().join("images/index.json.before");
        if before.exists() {
            std::fs::remove_file(&before).unwrap();
        }
        let store = ImageStore::open(options(dir.path())).unwrap();
        // Names are stored only in the image list. With no older copy of the list, the image is
        // recovered without its names.
        let images = store.list();
        assert_eq!(images.len(), 1);
        assert_eq!((&images[0].id, &images[0].repo_tags), (&id, &vec![]));
        store.prepare_rootfs(&images[0]).await.unwrap();
    }
    let store = ImageStore::open(options(dir.path())).unwrap();
    let aside = store.damaged_lists().unwrap();
    assert_eq!(aside.len(), 4, "{aside:?}");
    // If an older copy of the list exists, the names in that copy are recovered.
    store.tag(&id, &"web:1".parse().unwrap()).await.unwrap();
    store.tag(&id, &"web:2".parse().unwrap()).await.unwrap();
    drop(store);
    rewrite(&good[..10]);
    let store = ImageStore::open(options(dir.path())).unwrap();
    assert_eq!(store.resolve("web:1").unwrap().id, id);
    assert!(store.resolve("web:2").is_err());
    drop(store);
    let newer =
        String::from_utf8(good.clone()).unwrap().replacen("\"version\":1", "\"version\":2", 1);
    rewrite(newer.as_bytes());
    let text = chain(&ImageStore::open(options(dir.path())).unwrap_err());
    assert!(text.contains("format version 2"), "{text}");
    rewrite(&good);
    ImageStore::open(options(dir.path())).unwrap().resolve("web:1").unwrap();
}

#[tokio::test]
async fn a_lost_record_costs_no_tree_that_containers_may_run_on() {
    use std::os::unix::fs::MetadataExt as _;
    let fixture = Fixture::new();
    let image = load(&fixture.store, "web:1", &[layer(b"x")]).await;
    let snapshot = fixture.root().join("snapshots").join(image.layers[0].chain_id.hex());
    let used = std::fs::File::open(snapshot.join("fs/f")).unwrap();
    let Fixture { dir, store } = fixture;
    drop(store);
    for lost in [snapshot.join("layer.json"), dir.path().join("images/index.json")] {
        std::fs::remove_file(&lost).unwrap();
        let store = ImageStore::open(options(dir.path())).unwrap();
        store.prepare_rootfs(&store.list()[0]).await.unwrap();
        assert!(lost.exists());
        assert_eq!(used.metadata().unwrap().nlink(), 1, "{}", lost.display());
    }
}

#[tokio::test]
async fn a_lost_snapshot_is_made_again_and_a_damaged_blob_is_named() {
    let fixture = Fixture::new();
    let image = load(&fixture.store, "web:1", &[layer(b"x")]).await;
    let snapshot = fixture.root().join("snapshots").join(image.layers[0].chain_id.hex());
    std::fs::remove_dir_all(&snapshot).unwrap();
    let rootfs = fixture.store.prepare_rootfs(&image).await.unwrap();
    assert_eq!(std::fs::read(rootfs.lower[0].join("f")).unwrap(), b"x");
    std::fs::remove_dir_all(&snapshot).unwrap();
    let blob = fixture.root().join("blobs/sha256").join(image.layers[0].blob.hex());
    let mut bytes = std::fs::read(&blob).unwrap();
    bytes[600] ^= 1;
    std::fs::write(&blob, bytes).unwrap();
    let text = chain(&fixture.store.prepare_rootfs(&image).await.unwrap_err());
    assert!(
        text.contains(blob.to_str().unwrap()) && text.contains("pull or load the image again"),
        "{text}"
    );
    assert!(!snapshot.exists());
    load(&fixture.store, "web:1", &[layer(b"x")]).await;
    fixture.store.prepare_rootfs(&image).await.unwrap();
}
