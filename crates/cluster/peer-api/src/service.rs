//! Turns a list of requests into a trait that the receiver implements and the sender calls.

use api::{Code, Problem};
use boxed::BoxFuture;
use serde::de::DeserializeOwned;

use crate::Encoded;

/// Delivers requests of type `R` to a host. This gives the implementer all methods of the requests' service.
pub trait Transport<R>: Sync {
    /// Sends a request.
    fn send(&self, request: R) -> BoxFuture<'_, Encoded>;
}

pub(crate) fn decode<A: DeserializeOwned>(response: Encoded) -> Result<A, Problem> {
    serde_json::from_value(response?).map_err(|error| {
        Problem::new(
            Code::Refused,
            format!("cannot parse the response of the SAN: {error}"),
        )
        .next("run the same release on all hosts")
    })
}

/// Defines the trait, and the enum `Request` that is its wire format.
macro_rules! service {
    ($(#[doc = $about:literal])+ trait $service:ident;
     $($(#[doc = $doc:literal])+ $variant:ident $method:ident $({ $($(#[$option:meta])* $field:ident: $type:ty),* })? -> $response:ty;)*
    ) => {
        $(#[doc = $about])+
        pub trait $service: Sync {
            $($(#[doc = $doc])+
            fn $method(&self $($(, $field: $type)*)?) -> impl Future<Output = Result<$response, api::Problem>> + Send;)*
        }

        #[doc = concat!("The wire format of [`", stringify!($service), "`].")]
        #[derive(Clone, Debug, serde::Deserialize, serde::Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Request {
            $($(#[doc = $doc])+ $variant $({ $(#[doc = "An argument."] $(#[$option])* $field: $type),* })?),*
        }

        impl Request {
            /// Calls the request's method.
            pub async fn serve(self, service: &impl $service) -> $crate::Encoded {
                match self {
                    $(Self::$variant $({ $($field),* })? => {
                        Ok(serde_json::json!(Box::pin(service.$method($($($field),*)?)).await?))
                    })*
                }
            }
        }

        impl<T: $crate::Transport<Request>> $service for T {
            $(async fn $method(&self $($(, $field: $type)*)?) -> Result<$response, api::Problem> {
                $crate::service::decode(self.send(Request::$variant $({ $($field),* })?).await)
            })*
        }
    };
}

pub(crate) use service;
