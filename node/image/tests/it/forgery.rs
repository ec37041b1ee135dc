//! Tests with forged images, which declare another image's diff ids but supply different blobs.

use crate::fixture::{Fixture, Tar, chain, config, docker_archive, gzip, options};
use serde_json::{Value, json};
use shoal_image::{Blob, Digest, ImageStore, ProgressSink, sha256};
use shoal_model::spec::Platform;
use shoal_tree::unpack::UnpackLimits;
use std::collections::BTreeMap;
use std::io::Cursor;

#[derive(Default)]
struct Layout(BTreeMap<Digest, Vec<u8>>);

impl Layout {
    fn blob(&mut self, kind: &str, bytes: Vec<u8>) -> Value {
        let kind = format!("application/vnd.oci.image.{kind}");
        let digest = sha256(&bytes);
        let entry = json!({ "mediaType": kind, "digest": digest, "size": bytes.len() });
        self.0.insert(digest, bytes);
        entry
    }

    /// Adds an image whose configuration declares the diff id of the layer `honest`, while its
    /// layer blob contains `content`.
    fn image(&mut self, platform: &Platform, content: &[u8]) -> Value {
        let mut settings: Value = serde_json::from_slice(&config(&[layer(b"honest")])).unwrap();
        let machine = shoal_image::machine_of(platform);
        settings.as_object_mut().unwrap().extend(machine.as_object().unwrap().clone());
        let settings = self.blob("config.v1+json", settings.to_string().into_bytes());
        let layer = self.blob("layer.v1.tar+gzip", gzip(&layer(content)));
        let kind = "application/vnd.oci.image.manifest.v1+json";
        let manifest =
            json!({ "schemaVersion": 2, "mediaType": kind, "config": settings, "layers": [layer] });
        let mut entry = self.blob("manifest.v1+json", manifest.to_string().into_bytes());
        entry["platform"] = machine;
        entry
    }

    fn archive(&self, top: &Value) -> Cursor<Vec<u8>> {
        let index = json!({ "schemaVersion": 2, "manifests": [top] }).to_string();
        let mut tar = Tar::new().file("index.json", index.as_bytes());
        for (digest, bytes) in &self.0 {
            tar = tar.file(&format!("blobs/sha256/{}", digest.hex()), bytes);
        }
        Cursor::new(tar.finish())
    }

    /// Fetches the image from this layout in the way that a build does.
    async fn fetch(self, store: &ImageStore, top: &Value) -> Result<(), String> {
        let blobs = Box::new(move |digest: &Digest| -> Blob {
            let (sender, chunks) = tokio::sync::mpsc::channel(1);
            sender.try_send(Ok(bytes::Bytes::from(self.0[digest].clone()))).unwrap();
            chunks
        });
        let top: Digest = top["digest"].as_str().unwrap().parse().unwrap();
        let own = Platform::of_this_binary();
        let remote = store.layout_image(top, &own, blobs).await.unwrap();
        let fetched = remote.fetch_all(ProgressSink::none()).await;
        fetched.map(drop).map_err(|err| chain(&err))
    }
}

fn layer(content: &[u8]) -> Vec<u8> {
    Tar::new().file("f", content).finish()
}

#[tokio::test]
async fn a_snapshot_does_not_vouch_for_another_blob() {
    let Fixture { dir: _dir, store } = Fixture::new();
    let honest = Cursor::new(docker_archive("base:1", &[layer(b"honest")]));
    store.load(honest, ProgressSink::none()).await.unwrap();
    for (content, is_true) in [(b"forged", false), (b"honest", true)] {
        let mut layout = Layout::default();
        let top = layout.image(&Platform::of_this_binary(), content);
        let archive = layout.archive(&top);
        let fetched = layout.fetch(&store, &top).await;
        let loaded = store.load(archive, ProgressSink::none()).await;
        for outcome in [fetched, loaded.map(drop).map_err(|err| chain(&err))] {
            assert_eq!(outcome.is_ok(), is_true, "{outcome:?}");
            assert!(is_true || outcome.unwrap_err().contains("layer unpacks to the digest"));
        }
    }
}

#[tokio::test]
async fn other_platforms_are_verified_before_they_become_images() {
    let Fixture { dir, store } = Fixture::new();
    let platform = |text: &str| text.parse::<Platform>().unwrap();
    let forged = platform("linux/s390x");
    let honest = platform("linux/arm/v6");
    let mut layout = Layout::default();
    let own = layout.image(&Platform::of_this_binary(), b"honest");
    let all = [own, layout.image(&forged, b"forged"), layout.image(&honest, b"honest")];
    let kind = "application/vnd.oci.image.index.v1+json";
    let index = json!({ "schemaVersion": 2, "mediaType": kind, "manifests": all });
    let top = layout.blob("index.v1+json", index.to_string().into_bytes());
    let loaded = store.load(layout.archive(&top), ProgressSink::none()).await.unwrap();
    assert!(store.variant(&loaded[0].image, &honest).await.is_some());
    assert!(store.variant(&loaded[0].image, &platform("linux/arm")).await.is_some());
    assert!(store.variant(&loaded[0].image, &forged).await.is_none());

    drop(store);
    std::fs::remove_file(dir.path().join("images/index.json")).unwrap();
    let store = ImageStore::open(options(dir.path())).unwrap();
    let found: Vec<_> = store.list().iter().map(|image| image.platform()).collect();
    assert!(found.contains(&honest) && !found.contains(&forged), "{found:?}");
}

#[tokio::test]
async fn a_manifest_does_not_set_its_own_limit() {
    let fixture = Fixture::with_limits(UnpackLimits { total_bytes_max: 10, ..Default::default() });
    let mut layout = Layout::default();
    let top = layout.image(&Platform::of_this_binary(), b"honest");
    layout.fetch(&fixture.store, &top).await.unwrap_err();
    let blob = sha256(gzip(&layer(b"honest")));
    assert!(!fixture.root().join("blobs/sha256").join(blob.hex()).exists());
}
