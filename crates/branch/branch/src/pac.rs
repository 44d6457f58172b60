//! The proxy auto-configuration (PAC) file that the local proxy serves to browsers.

use std::net::IpAddr;

use hyper::Uri;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::uri::Authority;
use ipnet::IpNet;
use serde_json::json;

use crate::config::Upstream;
use crate::limits;
use crate::web::{Answer, whole};

/// The file's path at the proxy's address.
pub(crate) const PATH: &str = "/proxy.pac";

/// Answers a request for the file. It names the proxy by the port that the browser used for this request.
pub(crate) fn answer(request: &HeaderMap, upstream: Option<&Upstream>) -> Answer {
    let host = request.get(header::HOST).map(HeaderValue::as_bytes);
    let proxy = host.and_then(|host| Authority::try_from(host).ok());
    let proxy = proxy.map_or_else(
        || format!("127.0.0.1:{}", limits::PROXY_PORT),
        |at| at.to_string(),
    );
    let mut answer = Answer::new(whole(script(&proxy, upstream)));
    let kind = HeaderValue::from_static("application/x-ns-proxy-autoconfig");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    answer
}

/// Only `http:` can be shared. All other traffic, and `http:` while the proxy is down, takes the route that it would take
/// without the branch cache. Values are written as JSON strings, so they cannot become code.
fn script(proxy: &str, upstream: Option<&Upstream>) -> String {
    let uri = upstream.and_then(|upstream| upstream.url.parse::<Uri>().ok());
    let route = uri.map_or_else(
        || "DIRECT".to_owned(),
        |uri| {
            format!(
                "PROXY {}:{}",
                uri.host().unwrap_or_default(),
                uri.port_u16().unwrap_or(80)
            )
        },
    );
    let direct = upstream.iter().flat_map(|upstream| &upstream.direct);
    let direct = direct.map(|entry| format!("  if ({}) route = \"DIRECT\";\n", condition(entry)));
    format!(
        r#"function FindProxyForURL(url, host) {{
  var isAddress = /^[0-9.]+$/.test(host), route = {route};
  if (host == "localhost" || host == "::1" || (isAddress && isInNet(host, "127.0.0.0", "255.0.0.0"))) return "DIRECT";
{direct}  return url.substring(0, 5) == "http:" ? {proxy} + route : route;
}}
"#,
        route = json!(route),
        direct = direct.collect::<String>(),
        proxy = json!(format!("PROXY {proxy}; ")),
    )
}

/// The test for one entry of `upstream.direct`. PAC files have no portable test for IPv6 networks.
fn condition(entry: &str) -> String {
    match (entry.parse::<IpNet>(), entry.parse::<IpAddr>()) {
        (Ok(IpNet::V4(network)), _) => {
            let (address, mask) = (network.network(), network.netmask());
            format!(r#"isAddress && isInNet(host, "{address}", "{mask}")"#)
        }
        (Ok(IpNet::V6(_)), _) => "false".to_owned(),
        (_, Ok(address)) => format!(r#"host == "{address}""#),
        _ => {
            let domain = format!(".{}", entry.trim_start_matches('.').to_lowercase());
            format!(r#"dnsDomainIs("." + host, {})"#, json!(domain))
        }
    }
}
