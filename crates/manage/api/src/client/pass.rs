//! Requests of others, passed on as they came: for `sanctum console`.

use reqwest::header::HeaderMap;
use reqwest::{Method, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{Client, ClientError};
use crate::path::url;

/// An answer that is passed on as it comes.
#[derive(Debug)]
pub struct Passed {
    client: Client,
    response: reqwest::Response,
}

impl Client {
    /// Sends a request to `place`, a path of the API with its query, and gives the answer whatever its status.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`], [`ClientError::Exchange`]
    pub async fn pass_on(
        &self,
        method: Method,
        place: &str,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> Result<Passed, ClientError> {
        let to = url(&[]).join(place);
        let to = to.map_err(|error| ClientError::Setup(error.into()))?;
        let request = self.http.request(method, self.at(&to)?);
        let sent = request.headers(headers).body(body).send().await;
        Ok(Passed {
            response: sent.map_err(|error| self.failure(error))?,
            client: self.clone(),
        })
    }
}

impl Passed {
    /// Its status.
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Its headers.
    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// The connection itself, where the answer was that it is used otherwise from now on.
    ///
    /// # Errors
    /// [`ClientError::Exchange`]
    pub async fn connection(
        self,
    ) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin + 'static, ClientError> {
        let upgraded = self.response.upgrade().await;
        upgraded.map_err(|error| self.client.failure(error))
    }

    /// The next piece of its body; none at its end.
    ///
    /// # Errors
    /// [`ClientError::Exchange`]
    pub async fn piece(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
        let piece = self.response.chunk().await;
        let piece = piece.map_err(|error| self.client.failure(error))?;
        Ok(piece.map(|piece| piece.to_vec()))
    }
}
