//! A repository on a server that speaks version 2 of restic's REST protocol.

use std::ops::Range;

use backup_protocol::Secret;
use reqwest::blocking::{Body, Client, RequestBuilder};
use reqwest::{Method, header};
use rustic_core::BytesList;
use serde::Deserialize;

use super::{Files, Name, Stream, http, read_limited};
use crate::Result;

pub(super) struct Rest {
    client: Client,
    base: String,
    login: Option<(String, Secret)>,
}

#[derive(Deserialize)]
struct Listed {
    name: String,
    size: u64,
}

impl Rest {
    pub(super) fn new(
        url: &str,
        ca: Option<&str>,
        login: Option<(String, Secret)>,
    ) -> Result<Self> {
        let url = http::parse_url(url)?;
        Ok(Self {
            client: http::client(&url, ca)?,
            base: url.as_str().trim_end_matches('/').to_owned(),
            login,
        })
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let request = self.client.request(method, format!("{}/{path}", self.base));
        let request = request.header(header::ACCEPT, "application/vnd.x.restic.rest.v2");
        match &self.login {
            Some((user, password)) => request.basic_auth(user, Some(&password.0)),
            None => request,
        }
    }

    fn file(&self, method: Method, name: Name) -> RequestBuilder {
        match name {
            Name::Config => self.request(method, "config"),
            Name::In(folder, id) => {
                self.request(method, &format!("{folder}/{}", id.to_hex().as_str()))
            }
        }
    }
}

impl Files for Rest {
    fn create(&self) -> Result<()> {
        http::send(self.request(Method::POST, "?create=true")).map(drop)
    }

    fn list(&self, folder: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
        let response = http::send(self.request(Method::GET, &format!("{folder}/")))?;
        let files: Option<Vec<Listed>> = serde_json::from_slice(&read_limited(response, 0)?)
            .map_err(|_| {
                http::invalid("the server does not speak version 2 of restic's REST protocol")
            })?;
        files
            .iter()
            .flatten()
            .for_each(|file| found(&file.name, file.size));
        Ok(())
    }

    fn read(&self, name: Name, range: Option<Range<u64>>) -> Result<Stream> {
        http::download(self.file(Method::GET, name), range)
    }

    fn write(&self, name: Name, content: &BytesList, stream: Stream) -> Result<()> {
        let body = Body::sized(stream, content.size() as u64);
        http::send(self.file(Method::POST, name).body(body)).map(drop)
    }

    fn remove(&self, name: Name) -> Result<()> {
        http::send(self.file(Method::DELETE, name)).map(drop)
    }
}
