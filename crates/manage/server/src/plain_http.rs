//! Answers plain HTTP: the challenges of an ACME server, and clients that forgot HTTPS.

use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::limits;

/// Reads the request's head first: closing a connection with unread data resets it, and the browser shows no response.
pub(crate) async fn answer(
    mut stream: TcpStream,
    local: SocketAddr,
    serves_console: bool,
    certificate: &certificates::Certificates,
) -> std::io::Result<()> {
    let mut lines = BufReader::new(&mut stream)
        .take(limits::HEAD_BYTES_MAX as u64)
        .lines();
    let mut head = Vec::new();
    while let Ok(Some(line)) = lines.next_line().await
        && !line.is_empty()
    {
        head.push(line);
        // Other protocols send no empty line.
        if !head[0].contains(" HTTP/") {
            break;
        }
    }
    let path = head.first().and_then(|line| line.split(' ').nth(1));
    let hint = "This port requires HTTPS: put https:// before the address.\n";
    let (status, text) =
        if let Some(answer) = path.and_then(|it| certificate.challenge_answer(local.port(), it)) {
            ("200 OK".to_owned(), answer)
        } else if let Some(url) = target(&head, local).filter(|_| serves_console) {
            (format!("302 Found\r\nLocation: {url}"), hint.to_owned())
        } else if !serves_console && certificate.challenge_ports().contains(&local.port()) {
            (
                "404 Not Found".to_owned(),
                "This port answers only ACME challenges.\n".to_owned(),
            )
        } else {
            ("400 Bad Request".to_owned(), hint.to_owned())
        };
    let response =
        format!("HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n{text}");
    stream.write_all(response.as_bytes()).await
}

/// Where a browser should go. API clients are not redirected: they would keep sending their token unencrypted.
fn target(head: &[String], local: SocketAddr) -> Option<String> {
    let path = head
        .first()?
        .strip_prefix("GET ")
        .filter(|path| !path.starts_with(api::PREFIX));
    let fields = head.iter().filter_map(|line| line.split_once(':'));
    let mut hosts = fields
        .filter(|(name, _)| name.eq_ignore_ascii_case("host"))
        .map(|(_, host)| host.trim());
    let is_plain = |host: &&str| {
        !host.is_empty()
            && host
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c))
    };
    path.map(|_| {
        format!(
            "https://{}/",
            hosts
                .next()
                .filter(is_plain)
                .map_or_else(|| local.to_string(), str::to_owned)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_browser_is_redirected() {
        let of = |head: [&str; 2]| target(&head.map(str::to_owned), ([10, 0, 1, 11], 7260).into());
        assert_eq!(
            of(["GET / HTTP/1.1", "host: node1:7260"]).unwrap(),
            "https://node1:7260/"
        );
        assert_eq!(
            of(["GET / HTTP/1.1", "Host: a@b/\r"]).unwrap(),
            "https://10.0.1.11:7260/"
        );
        assert_eq!(of(["GET /api/v1/status HTTP/1.1", "Host: node1"]), None);
        assert_eq!(of(["POST / HTTP/1.1", "Host: node1"]), None);
    }
}
