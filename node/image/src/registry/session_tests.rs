//! TLS, proxies and redirects: against the real `docker-registry`, and against servers that
//! misbehave.

use super::auth::RegistryAuth;
use super::session::Session;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use shoal_http::{Client, Proxies, Trust, read_body};
use shoal_model::primitives::error::chain;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::process::{Child, Command};

/// Reads the request line and headers, and returns them in lower case.
async fn read_head(client: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(client.read_u8().await.unwrap()));
    }
    head.to_lowercase()
}

/// Starts a server that responds with the status and headers that `respond` returns. Returns the
/// server's origin, and a buffer that collects the request heads it receives.
async fn server(respond: impl Fn(&str) -> String + Send + 'static) -> (String, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let seen = Arc::new(Mutex::new(String::new()));
    let result = (format!("http://{}", listener.local_addr().unwrap()), Arc::clone(&seen));
    shoal_spawn::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let head = read_head(&mut client).await;
            seen.lock().push_str(&head);
            let response = format!("HTTP/1.1 {}\r\nconnection: close\r\n\r\nbody", respond(&head));
            client.write_all(response.as_bytes()).await.unwrap();
        }
    });
    result
}

fn session(origin: &str, trust: Trust, proxy: &str) -> Session {
    let auth = RegistryAuth::Basic { username: "me".to_owned(), password: "secret".to_owned() };
    let proxies =
        Proxies { http: proxy.into(), https: proxy.into(), except: "nothing.test".into() };
    let client = Client::new(trust, None, (!proxy.is_empty()).then_some(&proxies));
    Session::new(client, origin.to_owned(), "web", Some(auth))
}

#[tokio::test]
async fn the_target_of_a_redirect_gets_no_credentials_even_if_it_asks() {
    let (thief, stolen) = server(|_| "200 OK".to_owned()).await;
    let (storage, seen) = server(move |head| {
        if head.contains("/blob") {
            "200 OK".to_owned()
        } else {
            format!("401 No\r\nwww-authenticate: Bearer realm=\"{thief}\"")
        }
    })
    .await;
    let (registry, _) = server(move |head| {
        if head.contains("authorization: basic") {
            format!("307 There\r\nlocation: {storage}{}", head.split(' ').nth(1).unwrap())
        } else {
            "401 No\r\nwww-authenticate: Basic realm=\"r\"".to_owned()
        }
    })
    .await;
    let session = session(&registry, Trust::Anyone, "");
    let response = session.get("blob", &[(hyper::header::RANGE, "bytes=7-")]).await.unwrap();
    assert_eq!(read_body(response, 4).await.unwrap(), "body");
    session.get("other", &[]).await.unwrap_err();
    let seen = seen.lock();
    assert!(seen.contains("range: bytes=7-") && !seen.contains("authorization"), "{seen}");
    assert_eq!(*stolen.lock(), "");
}

#[tokio::test]
async fn redirects_and_bodies_are_bounded() {
    let (origin, _) = server(|head| {
        if head.contains("/loop") {
            "302 Again\r\nlocation: loop".to_owned()
        } else {
            "200 OK".to_owned()
        }
    })
    .await;
    let session = session(&origin, Trust::Anyone, "");
    assert_eq!(chain(&session.get("loop", &[]).await.unwrap_err()), "too many redirects");
    let error = read_body(session.get("", &[]).await.unwrap(), 3).await.unwrap_err();
    assert_eq!(chain(&error), "the response is larger than 3 bytes");
}

#[tokio::test]
async fn a_proxy_gets_the_whole_url_of_a_plain_request() {
    let (proxy, seen) = server(|_| "200 OK".to_owned()).await;
    let proxy = proxy.replace("//", "//a:b@");
    session("http://registry.test", Trust::Anyone, &proxy).get("", &[]).await.unwrap();
    let seen = seen.lock();
    assert!(seen.starts_with("get http://registry.test/v2/ "), "{seen}");
    assert!(seen.contains("proxy-authorization: basic "), "{seen}");
}

/// Starts a registry on `dir/socket`, with the self-signed certificate `dir/crt` for
/// `registry.test`.
async fn tls_registry(dir: &Path) -> Child {
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out crt -subj /CN=test \
        -addext subjectAltName=DNS:registry.test -addext basicConstraints=CA:FALSE";
    let made = Command::new("openssl").args(request.split(' ')).current_dir(dir).output().await;
    assert!(made.unwrap().status.success());
    let config = "version: 0.1\nstorage: {inmemory: {}}\n\
        http: {net: unix, addr: socket, tls: {certificate: crt, key: key}}\n";
    std::fs::write(dir.join("config"), config).unwrap();
    let mut command = Command::new("docker-registry");
    command.args(["serve", "config"]).current_dir(dir).kill_on_drop(true);
    let registry = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    while UnixStream::connect(dir.join("socket")).await.is_err() {
        assert!(Instant::now() < deadline, "docker-registry does not listen");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    registry
}

#[tokio::test]
async fn authority_and_name_are_verified_through_a_proxys_tunnel() {
    let dir = tempfile::tempdir().unwrap();
    let _registry = tls_registry(dir.path()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = format!("http://{}", listener.local_addr().unwrap());
    let socket = dir.path().join("socket");
    shoal_spawn::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            assert!(read_head(&mut client).await.starts_with("connect "));
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let mut registry = UnixStream::connect(&socket).await.unwrap();
            shoal_spawn::spawn(async move {
                tokio::io::copy_bidirectional(&mut client, &mut registry).await
            });
        }
    });
    let own = || vec![CertificateDer::from_pem_file(dir.path().join("crt")).unwrap()];
    for (origin, trust, expected) in [
        ("https://registry.test", Trust::Authorities(own()), "200 OK"),
        ("https://registry.test", Trust::Authorities(Vec::new()), "UnknownIssuer"),
        ("https://other.test", Trust::Authorities(own()), "not valid for name"),
        ("https://other.test", Trust::Anyone, "200 OK"),
    ] {
        let outcome = session(origin, trust, &proxy).get("", &[]).await;
        assert!(outcome.as_ref().err().is_none_or(|err| err.tls().is_some()), "{origin}");
        let outcome =
            outcome.map_or_else(|err| chain(&err), |response| response.status().to_string());
        assert!(outcome.contains(expected), "{origin}: {outcome}");
    }
}
