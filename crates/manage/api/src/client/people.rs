//! Requests about who may come over the network.

use reqwest::Method;

use super::{Client, ClientError, NOTHING};
use crate::cluster::HostView;
use crate::people::{
    AccessMade, ConsoleAt, NewAccess, NewUser, OwnAccess, Session, TokenView, UserChange, UserMade,
    UserView,
};

impl Client {
    /// Who this client is to the service.
    pub async fn session(&self) -> Result<Session, ClientError> {
        self.read(&["session"], NOTHING).await
    }

    /// Gives up the token that this client shows, where it belongs to a user.
    pub async fn sign_out(&self) -> Result<(), ClientError> {
        self.change(Method::DELETE, &["session"], NOTHING).await
    }

    /// A token of one's own, for one's password.
    pub async fn own_token(&self, own: &OwnAccess) -> Result<AccessMade, ClientError> {
        self.change(Method::POST, &["session", "token"], Some(own))
            .await
    }

    /// All users.
    pub async fn users(&self) -> Result<Vec<UserView>, ClientError> {
        self.read(&["users"], NOTHING).await
    }

    /// Adds a user.
    pub async fn add_user(&self, user: &NewUser) -> Result<UserMade, ClientError> {
        self.change(Method::POST, &["users"], Some(user)).await
    }

    /// Changes a user.
    pub async fn change_user(&self, name: &str, to: &UserChange) -> Result<(), ClientError> {
        self.change(Method::PATCH, &["users", name], Some(to)).await
    }

    /// Removes a user with their tokens.
    pub async fn remove_user(&self, name: &str) -> Result<(), ClientError> {
        self.change(Method::DELETE, &["users", name], NOTHING).await
    }

    /// All tokens of programs.
    pub async fn tokens(&self) -> Result<Vec<TokenView>, ClientError> {
        self.read(&["tokens"], NOTHING).await
    }

    /// Makes a token for a program.
    pub async fn add_token(&self, token: &NewAccess) -> Result<AccessMade, ClientError> {
        self.change(Method::POST, &["tokens"], Some(token)).await
    }

    /// Removes a token.
    pub async fn remove_token(&self, name: &str) -> Result<(), ClientError> {
        self.change(Method::DELETE, &["tokens", name], NOTHING)
            .await
    }

    /// Sets where people and programs reach the service.
    pub async fn set_console(&self, to: &ConsoleAt) -> Result<HostView, ClientError> {
        self.change(Method::PUT, &["host", "console"], Some(to))
            .await
    }
}
