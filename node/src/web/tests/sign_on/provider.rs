//! An identity provider on loopback. It checks the client, the scopes, the verifier, and that a code is used once.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use identity::TestSigner;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};
use tokio::{net::TcpListener, sync::Notify};

pub(super) const SECRET: &str = "s3cr:t +%~";

pub(super) type Fields = BTreeMap<String, String>;

pub(super) struct Settings {
    pub(super) description: Value,
    /// Only this key is published.
    pub(super) signer: TestSigner,
    /// Authentik without a signing key publishes an empty object.
    pub(super) has_keys: bool,
    /// The scopes that the client may ask for. Keycloak's description has those of the whole realm.
    pub(super) client_scopes: Vec<&'static str>,
    pub(super) userinfo: Value,
    /// The way in which the client has to prove itself.
    pub(super) method: &'static str,
    pub(super) hangs: bool,
    /// The paths of all requests.
    pub(super) requests: Vec<String>,
    /// The authorization request and the ID token of each unused code.
    codes: BTreeMap<String, (Fields, String)>,
}

#[derive(Clone)]
pub(super) struct Provider {
    pub(super) issuer: String,
    /// Tells of each request that will not be answered.
    pub(super) hanging: Arc<Notify>,
    settings: Arc<Mutex<Settings>>,
}

pub(super) fn fields(text: &str) -> Fields {
    form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

impl Provider {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let description = json!({
            "issuer": format!("{issuer}/"),
            "authorization_endpoint": format!("{issuer}/authorize?policy=staff"),
            "token_endpoint": format!("{issuer}/token"),
            "userinfo_endpoint": format!("{issuer}/userinfo"),
            "jwks_uri": format!("{issuer}/keys"),
            "scopes_supported": ["openid", "offline_access", "email", "groups"],
        });
        let settings = Settings {
            description,
            signer: TestSigner::generate("k1").unwrap(),
            has_keys: true,
            client_scopes: vec!["openid", "email", "groups"],
            userinfo: json!({ "sub": "17" }),
            method: "client_secret_basic",
            hangs: false,
            requests: Vec::new(),
            codes: BTreeMap::new(),
        };
        let provider =
            Self { issuer, hanging: Arc::default(), settings: Arc::new(Mutex::new(settings)) };
        let own = provider.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let own = own.clone();
                let service = service_fn(move |request| own.clone().answer(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        provider
    }

    pub(super) fn settings(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock().unwrap()
    }

    pub(super) fn count(&self, path: &str) -> usize {
        self.settings().requests.iter().filter(|own| *own == path).count()
    }

    pub(super) fn sign(&self, claims: &Value) -> String {
        self.settings().signer.sign(claims).unwrap()
    }

    /// Accepts an authorization request, and returns the code for this token.
    pub(super) fn grant(&self, request: &Fields, id_token: String) -> String {
        let code = format!("code-{}", request["nonce"]);
        self.settings().codes.insert(code.clone(), (request.clone(), id_token));
        code
    }

    async fn answer(self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, !> {
        let (head, body) = request.into_parts();
        if head.uri.path() == "/authorize" {
            let asked = fields(head.uri.query().unwrap());
            let error = self.settings().error_of(&asked);
            let error = error.unwrap_or_else(|| "error=login_required".to_owned());
            let target = format!("{}?{error}", asked["redirect_uri"]);
            let response = Response::builder().status(302).header("connection", "close");
            return Ok(response.header("location", target).body(Full::default()).unwrap());
        }
        let body = body.collect().await.unwrap().to_bytes();
        let form = fields(&String::from_utf8_lossy(&body));
        let authorization = head.headers.get("authorization").map(|value| value.to_str().unwrap());
        let answer = self.settings().answer(head.uri.path(), authorization, &form);
        let Some((status, body)) = answer else {
            self.hanging.notify_one();
            return std::future::pending().await;
        };
        let response = Response::builder().status(status).header("connection", "close");
        Ok(response.body(Full::new(Bytes::from(body.to_string()))).unwrap())
    }
}

impl Settings {
    /// The parameters with which it rejects an authorization request.
    pub(super) fn error_of(&self, request: &Fields) -> Option<String> {
        let scope = &request["scope"];
        let is_known = |word: &str| self.client_scopes.contains(&word);
        let words = scope.replace(' ', "+");
        (!scope.split(' ').all(is_known))
            .then(|| format!("error=invalid_scope&error_description=Invalid+scopes%3A+{words}"))
    }

    fn answer(
        &mut self,
        path: &str,
        authorization: Option<&str>,
        form: &Fields,
    ) -> Option<(u16, Value)> {
        self.requests.push(path.to_owned());
        Some(match path {
            _ if self.hangs => return None,
            "/.well-known/openid-configuration" => (200, self.description.clone()),
            "/keys" if !self.has_keys => (200, json!({})),
            "/keys" => (200, json!({ "keys": [{ "kty": "new" }, self.signer.public_key()] })),
            "/token" => self.exchange(authorization, form),
            "/userinfo" if authorization == Some("Bearer access") => (200, self.userinfo.clone()),
            _ => (404, Value::Null),
        })
    }

    /// The errors have Gitea's status and code, which are the same for a wrong secret and a wrong code.
    fn exchange(&mut self, authorization: Option<&str>, form: &Fields) -> (u16, Value) {
        let field = |name: &str| form.get(name).map(String::as_str);
        let refusal = |text: String| {
            (400, json!({ "error": "unauthorized_client", "error_description": text }))
        };
        let basic = identity::basic_authorization("muster", "s3cr%3At%20%2B%25~");
        let expected = match self.method {
            "client_secret_basic" => (Some(basic.as_str()), None, None),
            "client_secret_post" => (None, Some("muster"), Some(SECRET)),
            _ => (None, Some("muster"), None),
        };
        let shown = (authorization, field("client_id"), field("client_secret"));
        if shown != expected {
            return refusal(format!("invalid client secret in {shown:?}"));
        }
        let challenge =
            BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(form["code_verifier"].as_bytes()));
        match self.codes.remove(&form["code"]) {
            Some((request, id_token))
                if request["code_challenge"] == challenge
                    && request["redirect_uri"] == form["redirect_uri"] =>
            {
                (
                    200,
                    json!({ "id_token": id_token, "access_token": "access", "refresh_token": "refresh" }),
                )
            }
            _ => refusal("client is not authorized".to_owned()),
        }
    }
}
