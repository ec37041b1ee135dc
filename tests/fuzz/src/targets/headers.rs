//! The headers that the proxy passes on. An input is a client's header lines.

use super::target::Target;
use http::{HeaderMap, HeaderName, HeaderValue};
use shoal_proxy::headers::{Peer, forward};

pub(super) const TARGET: Target = Target {
    name: "headers",
    run,
    seeds,
    words: "\n connection: x-forwarded-for: x_forwarded_ x-real-ip host: te: upgrade: cookie: \
        transfer-encoding: content-length: forwarded: 10.0.0.2, https",
};

fn run(input: &[u8]) {
    let header = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        HeaderName::from_bytes(name).ok().zip(HeaderValue::from_bytes(&value[1..]).ok())
    };
    // hyper passes on no more than 100 headers.
    let sent: HeaderMap = input.split(|byte| *byte == b'\n').filter_map(header).take(100).collect();
    let trusted = ["10.0.0.0/8".parse().expect("a network")];
    for peer in [[192, 0, 2, 1], [10, 0, 0, 1]] {
        let mut headers = sent.clone();
        let host = HeaderValue::from_static("shop.test");
        let client = forward(&mut headers, &host, &Peer::new(peer.into(), false), &trusted);
        if peer[0] != 10 {
            assert_eq!((client.address, client.is_secure), (peer.into(), false));
        }
        // Returns the values that a CGI program would see under a name. CGI replaces punctuation in
        // header names with `_`.
        let values = |wanted: &str| -> Vec<_> {
            let cgi =
                |name: &HeaderName| name.as_str().replace(|it: char| !it.is_alphanumeric(), "_");
            headers.iter().filter(|(name, _)| cgi(name) == wanted).map(|(_, value)| value).collect()
        };
        for name in ["x_forwarded_for", "x_real_ip"] {
            assert_eq!(values(name), [&client.address.to_string()]);
        }
        assert_eq!([values("host"), values("x_forwarded_host")], [[&host]; 2]);
        assert_eq!(values("x_forwarded_proto"), [if client.is_secure { "https" } else { "http" }]);
        for name in ["connection", "upgrade", "forwarded", "proxy", "x_forwarded_prefix"] {
            assert!(values(name).is_empty(), "`{name}` was passed on");
        }
        assert!(!headers.contains_key("transfer-encoding") && values("cookie").len() <= 1);
        assert!(
            !(sent.contains_key("transfer-encoding") && headers.contains_key("content-length"))
        );
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "connection:host, x-real-ip\nx_forwarded_for:1.1.1.1\ncookie:a=1\ncookie:b=2",
        "x-forwarded-for:1.1.1.1, [::1]:80, 10.0.0.2\nx-forwarded-proto:https\nte:trailers",
        "transfer-encoding:chunked\ncontent-length:1\nupgrade:h2c\nforwarded:for=a",
    ];
    seeds.map(Vec::from).into()
}
