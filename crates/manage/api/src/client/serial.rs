//! The serial line of a virtual machine: a WebSocket (RFC 6455) whose messages are pieces of what goes over it.

use futures_util::{SinkExt as _, StreamExt as _};
use reqwest::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use reqwest::{StatusCode, Upgraded};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use super::{Client, ClientError};
use crate::limits;
use crate::machine::PIECES;
use crate::operations::table;

/// Somebody's end of a serial line. It ends when the machine moves or stops.
#[derive(Debug)]
pub struct Line {
    client: Client,
    socket: WebSocketStream<Upgraded>,
}

impl Client {
    /// Connects to the serial line of a virtual machine, wherever it runs. One at a time has it.
    pub async fn serial(&self, role: &str) -> Result<Line, ClientError> {
        let operation = table::serial().operation;
        let request = self.request(operation.method, &self.url_of(&operation, &[role]))?;
        let key = generate_key();
        let request = request
            .header(CONNECTION, "upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_VERSION, "13")
            .header(SEC_WEBSOCKET_PROTOCOL, PIECES)
            .header(SEC_WEBSOCKET_KEY, &key);
        let answer = request.send().await.map_err(|error| self.failure(error))?;
        let shown = answer.headers().get(SEC_WEBSOCKET_ACCEPT);
        let is_socket = shown.is_some_and(|shown| *shown == derive_accept_key(key.as_bytes()));
        if answer.status() != StatusCode::SWITCHING_PROTOCOLS || !is_socket {
            self.json_body(answer).await?;
            return Err(self.broken("the service did not open a WebSocket"));
        }
        let connection = answer
            .upgrade()
            .await
            .map_err(|error| self.failure(error))?;
        let bounds = WebSocketConfig::default()
            .max_message_size(Some(limits::PIECE_BYTES_MAX))
            .max_frame_size(Some(limits::PIECE_BYTES_MAX));
        Ok(Line {
            client: self.clone(),
            socket: WebSocketStream::from_raw_socket(connection, Role::Client, Some(bounds)).await,
        })
    }
}

impl Line {
    /// What the machine says next; none where the connection was ended. Nothing is lost when this is given up.
    ///
    /// # Errors
    /// [`ClientError::Exchange`]
    pub async fn hear(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
        loop {
            match self.socket.next().await {
                Some(Ok(Message::Binary(said))) => return Ok(Some(said.into())),
                // The service asks now and then whether somebody is there, which is answered by itself.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(self.broken(error)),
                None => return Ok(None),
            }
        }
    }

    /// Types something. Waits while the machine does not read.
    ///
    /// # Errors
    /// [`ClientError::Exchange`]
    pub async fn say(&mut self, typed: &[u8]) -> Result<(), ClientError> {
        let sent = self.socket.send(Message::Binary(typed.to_vec().into()));
        sent.await.map_err(|error| self.broken(error))
    }

    /// Leaves it to others. What the machine has said until then is still to be heard.
    ///
    /// # Errors
    /// [`ClientError::Exchange`]
    pub async fn leave(&mut self) -> Result<(), ClientError> {
        let left = self.socket.close(None).await;
        left.map_err(|error| self.broken(error))
    }

    fn broken(&self, error: tungstenite::Error) -> ClientError {
        self.client.broken(error)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn what_is_typed_and_said() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("api.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let service = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut socket = tokio_tungstenite::accept_async(stream).await.unwrap();
            let typed = socket.next().await.unwrap().unwrap();
            let ping = Message::Ping(Vec::new().into());
            socket.send(ping).await.unwrap();
            socket.send(typed).await.unwrap();
            while socket.next().await.is_some_and(|next| next.is_ok()) {}
        });
        let mut line = Client::new(socket).unwrap().serial("mail").await.unwrap();
        line.say(b"root\r").await.unwrap();
        assert_eq!(line.hear().await.unwrap().unwrap(), b"root\r");
        line.leave().await.unwrap();
        assert_eq!(line.hear().await.unwrap(), None);
        service.await.unwrap();
    }
}
