//! Puts images into a registry with `curl`, so that tests and benchmarks do not depend on the
//! client under test.

use serde_json::{Value, json};
use shoal_image::sha256;
use std::io::Write;
use std::process::{Command, Stdio};

/// A repository of a registry that speaks plain HTTP.
pub(crate) struct Repository<'a> {
    pub(crate) host: &'a str,
    pub(crate) name: &'a str,
    /// `user:password`.
    pub(crate) user: Option<&'a str>,
}

impl Repository<'_> {
    /// Uploads a blob and returns its descriptor.
    pub(crate) fn blob(&self, bytes: &[u8], media_type: &str) -> Value {
        const BINARY: &str = "application/octet-stream";
        let digest = sha256(bytes).to_string();
        let location = self.send("POST", "blobs/uploads/", BINARY, &[]);
        let upload = &location[location.find("blobs/uploads/").expect("an upload's location")..];
        self.send("PUT", &format!("{upload}&digest={digest}"), BINARY, bytes);
        json!({"mediaType": media_type, "digest": digest, "size": bytes.len()})
    }

    pub(crate) fn manifest(&self, reference: &str, bytes: &[u8], media_type: &str) {
        self.send("PUT", &format!("manifests/{reference}"), media_type, bytes);
    }

    /// Returns the response's `Location`.
    fn send(&self, method: &str, path: &str, media_type: &str, body: &[u8]) -> String {
        let mut curl = Command::new("curl")
            .args(["-fsS", "--noproxy", "*", "-w", "%header{location}", "--data-binary", "@-"])
            .args(["-X", method, "-H", &format!("Content-Type: {media_type}")])
            .args(self.user.iter().flat_map(|user| ["-u", user]))
            .arg(format!("http://{}/v2/{}/{path}", self.host, self.name))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("curl is installed");
        curl.stdin.take().expect("a pipe").write_all(body).expect("curl reads its input");
        let output = curl.wait_with_output().expect("curl ends");
        assert!(output.status.success(), "{method} {path}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}
