//! Orders a certificate from an ACME server (RFC 8555) with the `http-01` challenge.

use std::future::Future;
use std::pin::Pin;

use api::operations::table::certificate::AcmeSettings;
use api::{Problem, Result, Secret, problem};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, Error,
    ExternalAccountKey, HttpClient, Identifier, NewAccount, NewOrder, Order, OrderStatus,
    RetryPolicy,
};
use reqwest::Url;

use crate::limits;
use crate::store::Acme;

type Failed = Box<dyn std::error::Error + Send + Sync>;

/// Connects with the proxy and the trusted certificates of outgoing connections.
struct Http(reqwest::Client);

impl HttpClient for Http {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = std::result::Result<BytesResponse, Error>> + Send>> {
        let client = self.0.clone();
        let exchange = async move {
            let (head, body) = request.into_parts();
            let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
            let response = client.execute(request.try_into()?).await?;
            let (head, body) = http::Response::from(response).into_parts();
            let body = Limited::new(body, limits::RESPONSE_BYTES_MAX)
                .collect()
                .await?
                .to_bytes();
            Ok::<_, Failed>(http::Response::from_parts(head, Full::new(body)).into())
        };
        Box::pin(async { exchange.await.map_err(Error::Other) })
    }
}

async fn builder(directory: &str) -> Result<AccountBuilder> {
    let url = Url::parse(directory)
        .ok()
        .filter(|url| url.scheme() == "https" && url.username().is_empty());
    let url = url.ok_or_else(|| {
        problem!(InvalidRequest, "the ACME directory is not an https:// URL")
            .next("copy the directory's URL from your certificate authority")
    })?;
    let tls = tasks::blocking(|| outgoing::client(None))
        .await?
        .map_err(|error| failure(&Error::Other(error.into())))?;
    let builder = outgoing::http(&url, tls)
        .https_only(true)
        .timeout(limits::REQUEST_TIME_MAX);
    let client = builder.build().map_err(|error| tasks::internal(&error))?;
    Ok(Account::builder_with_http(Box::new(Http(client))))
}

fn failure(error: &Error) -> Problem {
    let (why, next) = match error {
        Error::Api(refusal) => (
            outgoing::reply(refusal.to_string().trim_start_matches("API error: "), &[]),
            match refusal
                .r#type
                .as_deref()
                .and_then(|it| it.rsplit(':').next())
            {
                Some("accountDoesNotExist") => {
                    "create a new account with `sanctum certificate acme`"
                }
                Some("rateLimited") => "try again later",
                _ => {
                    "check that the ACME server reaches each name on port 80, and that this leads to the port of the challenges"
                }
            },
        ),
        Error::Other(error) => (
            outgoing::describe(error.as_ref()),
            "check the directory's URL and `sanctum outgoing show`",
        ),
        Error::Json(_) => (
            "the response is not from an ACME server".to_owned(),
            "check the directory's URL",
        ),
        Error::Timeout(_) => (
            "the server did not complete the order in time".to_owned(),
            "try again later",
        ),
        other => (other.to_string(), "check the ACME server's log"),
    };
    problem!(
        Refused,
        "cannot get a certificate from the ACME server: {why}"
    )
    .next(next)
}

/// Creates an account.
pub(crate) async fn register(settings: &AcmeSettings, names: Vec<String>) -> Result<Acme> {
    let binding = match (&settings.eab_id, &settings.eab_key) {
        (None, None) => Some(None),
        (Some(id), Some(key)) => {
            let key = user_text::trim(key.expose())
                .trim_end_matches('=')
                .replace('+', "-")
                .replace('/', "_");
            URL_SAFE_NO_PAD.decode(key).ok().map(|key| {
                Some(ExternalAccountKey::new(
                    user_text::trim(id).to_owned(),
                    &key,
                ))
            })
        }
        _ => None,
    };
    let binding = binding.ok_or_else(|| {
        problem!(
            InvalidRequest,
            "an external account binding needs an identifier and a Base64 key"
        )
        .next("copy both from your certificate authority")
    })?;
    let contact = settings
        .email
        .as_deref()
        .map(|email| format!("mailto:{}", user_text::trim(email)));
    let new = NewAccount {
        contact: &Vec::from_iter(contact.as_deref()),
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let directory = user_text::trim(&settings.directory).to_owned();
    let created = builder(&directory)
        .await?
        .create(&new, directory.clone(), binding.as_ref());
    let (account, credentials) = created.await.map_err(|error| match failure(&error) {
        problem if matches!(error, Error::Api(_)) => problem.next(
            "check the email address, and whether the server needs an external account binding",
        ),
        problem => problem,
    })?;
    let credentials =
        serde_json::to_string(&credentials).map_err(|error| tasks::internal(&error))?;
    Ok(Acme {
        directory,
        names,
        http_port: settings.http_port,
        credentials: Secret::new(credentials),
        thumbprint: account.key_thumbprint().to_owned(),
    })
}

/// Returns the PEM chain for a signing request. The listeners answer the challenges from the stored account.
#[boxed::future]
pub(crate) async fn order(acme: &Acme, request: &[u8]) -> Result<String> {
    let builder = builder(&acme.directory).await?;
    let ordered = async {
        let account = builder
            .from_credentials(serde_json::from_str(acme.credentials.expose())?)
            .await?;
        let identifier = |name: &String| {
            name.parse()
                .map_or_else(|_| Identifier::Dns(name.clone()), Identifier::Ip)
        };
        let identifiers = Vec::from_iter(acme.names.iter().map(identifier));
        let mut order = account.new_order(&NewOrder::new(&identifiers)).await?;
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization?;
            if authorization.status == AuthorizationStatus::Pending {
                let challenge = authorization.challenge(ChallengeType::Http01);
                challenge
                    .ok_or(Error::Unsupported("the http-01 challenge"))?
                    .set_ready()
                    .await?;
            }
        }
        let retries = RetryPolicy::new()
            .backoff(1.5)
            .timeout(limits::ORDER_TIME_MAX);
        let status = order.poll_ready(&retries).await;
        if !matches!(status, Ok(OrderStatus::Ready)) {
            check_challenges(&mut order).await?;
            status?;
        }
        order.finalize_csr(request).await?;
        order.poll_certificate(&retries).await
    };
    let ordered = tokio::time::timeout(limits::ORDER_TIME_MAX, ordered).await;
    ordered
        .unwrap_or(Err(Error::Timeout(None)))
        .map_err(|error| failure(&error))
}

/// Returns the error of a failed challenge, which says more than that of its order.
async fn check_challenges(order: &mut Order) -> std::result::Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let challenges = &authorization.refresh().await?.challenges;
        if let Some(error) = challenges.iter().find_map(|it| it.error.clone()) {
            return Err(error.into());
        }
    }
    Ok(())
}
