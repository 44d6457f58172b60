//! A repository in an S3 bucket, addressed in path style.

use std::ops::Range;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;
use reqwest::blocking::{Body, Client};
use rustic_core::BytesList;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};

use super::{Files, Name, Stream, http, read_limited};
use crate::Result;

/// Time within which a signed request must start.
const VALIDITY: Duration = Duration::from_secs(15 * 60);

/// The XML namespace of listings, and the one that Google Cloud Storage uses instead.
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
const GOOGLE_NAMESPACE: &str = "http://doc.s3.amazonaws.com/2006-03-01";

pub(super) struct S3 {
    client: Client,
    bucket: Bucket,
    /// Empty, or ends with a slash.
    prefix: String,
    keys: Credentials,
}

impl S3 {
    pub(super) fn new(
        url: &str,
        ca: Option<&str>,
        region: &str,
        keys: Credentials,
    ) -> Result<Self> {
        let invalid = || http::invalid("invalid S3 URL: use https://HOST[:PORT]/BUCKET[/PREFIX]");
        let mut url = http::parse_url(url)?;
        let path = percent_decode_str(url.path())
            .decode_utf8_lossy()
            .into_owned();
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        let name = parts.next().ok_or_else(invalid)?.to_owned();
        url.set_path("/");
        Ok(Self {
            client: http::client(&url, ca)?,
            bucket: Bucket::new(url, UrlStyle::Path, name, region.to_owned())
                .map_err(|_| invalid())?,
            prefix: parts.flat_map(|part| [part, "/"]).collect(),
            keys,
        })
    }

    fn object(&self, name: Name) -> String {
        format!("{}{name}", self.prefix)
    }
}

impl Files for S3 {
    fn create(&self) -> Result<()> {
        // S3 has no folders.
        Ok(())
    }

    fn list(&self, folder: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
        let mut token: Option<String> = None;
        loop {
            let mut action = self.bucket.list_objects_v2(Some(&self.keys));
            action.with_prefix(format!("{}{folder}/", self.prefix));
            if let Some(token) = token.clone() {
                action.with_continuation_token(token);
            }
            let body = read_limited(http::send(self.client.get(action.sign(VALIDITY)))?, 0)?;
            let body = String::from_utf8_lossy(&body).replacen(GOOGLE_NAMESPACE, NAMESPACE, 1);
            let page = ListObjectsV2::parse_response(&body).map_err(|error| {
                http::invalid(format!("the response is not an S3 listing: {error}"))
            })?;
            for object in &page.contents {
                let size = object
                    .size
                    .ok_or_else(|| http::invalid("the listing has no sizes"))?;
                found(object.key.rsplit('/').next().unwrap_or_default(), size);
            }
            match page.next_continuation_token.filter(|next| !next.is_empty()) {
                None => return Ok(()),
                next if next == token => {
                    return Err(http::invalid("the server repeats a page of the listing"));
                }
                next => token = next,
            }
        }
    }

    fn read(&self, name: Name, range: Option<Range<u64>>) -> Result<Stream> {
        let url = self
            .bucket
            .get_object(Some(&self.keys), &self.object(name))
            .sign(VALIDITY);
        http::download(self.client.get(url), range)
    }

    fn write(&self, name: Name, content: &BytesList, stream: Stream) -> Result<()> {
        // The server checks the upload against this digest. Buckets with Object Lock require it.
        let digest = content
            .slice()
            .iter()
            .fold(Md5::new(), Digest::chain_update);
        let digest = BASE64_STANDARD.encode(digest.finalize());
        let object = self.object(name);
        let mut action = self.bucket.put_object(Some(&self.keys), &object);
        action.headers_mut().insert("content-md5", digest.clone());
        let request = self
            .client
            .put(action.sign(VALIDITY))
            .header("content-md5", digest);
        http::send(request.body(Body::sized(stream, content.size() as u64))).map(drop)
    }

    fn remove(&self, name: Name) -> Result<()> {
        let url = self
            .bucket
            .delete_object(Some(&self.keys), &self.object(name))
            .sign(VALIDITY);
        http::send(self.client.delete(url)).map(drop)
    }
}
