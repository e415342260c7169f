//! Sends to receivers of the tests' own, on loopback.

mod formats;
mod receivers;

use super::{
    http::{retry_after, signature},
    *,
};
use crate::{alerts::message::Alert, changes::secrets::set_command, tests::node::TestNode};
use api::v1;
use model::{AlertHealth, Command, ObjectSpec, Role, Scope, Timestamp};
use node_core::{
    Config,
    config::{MailConfig, MailTls},
    testing::{draft, name, operator, tenant},
};
use std::sync::Mutex;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

/// Part of every URL and answer, which no error may have.
const HIDDEN: &str = "hush";

fn alert(key: &str) -> Alert {
    Alert {
        severity: model::AlertSeverity::Critical,
        title: "shop 2.1 crashes on 300 clusters".to_owned(),
        text: "exit code 1".to_owned(),
        cases: 600,
        clusters: 300,
        shared_labels: vec!["till=v2".to_owned()],
        examples: vec!["shop/north/web/0".to_owned()],
        link: "#/acme/deployments/shop".to_owned(),
        ..Alert::new(key, AlertHealth::Failing, Timestamp(1_700_000_000_000))
    }
}

fn message(alerts: Vec<Alert>) -> Message {
    Message { id: "id".to_owned(), tenant: name("acme"), notifier: name("on-call"), alerts }
}

fn notifier(kind: NotifierType) -> Notifier {
    let (secret, health) = (Some(name("hook")), AlertHealth::ALL.into());
    Notifier {
        kind,
        secret,
        to: Vec::new(),
        selector: Default::default(),
        health,
        for_ms: 0,
        control_plane: Default::default(),
        heartbeat: Default::default(),
        log_lines: Default::default(),
    }
}

/// A server, with all that it has received.
struct Listener {
    address: String,
    received: Arc<Mutex<Vec<String>>>,
}

impl Listener {
    async fn bind() -> (Self, TcpListener, Arc<Mutex<Vec<String>>>) {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, received) = (socket.local_addr().unwrap().to_string(), Arc::default());
        (Self { address, received: Arc::clone(&received) }, socket, received)
    }

    /// Answers every request with a status, perhaps followed by headers, and a body.
    async fn http(head: String, body: &'static str) -> Self {
        let (listener, socket, received) = Self::bind().await;
        tokio::spawn(async move {
            while let Ok((stream, _)) = socket.accept().await {
                let (mut stream, mut request) = (BufReader::new(stream), String::new());
                while !request.ends_with("\r\n\r\n") {
                    assert!(stream.read_line(&mut request).await.unwrap() > 0);
                }
                let mut sent = vec![0; header(&request, "content-length").parse().unwrap()];
                stream.read_exact(&mut sent).await.unwrap();
                received.lock().unwrap().push(request + std::str::from_utf8(&sent).unwrap());
                let answer =
                    format!("HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        listener
    }

    /// A relay that does not know the mailbox `gone`. With `tls` it offers STARTTLS.
    async fn smtp(tls: Option<Arc<identity::ServerConfig>>) -> Self {
        let (listener, socket, received) = Self::bind().await;
        tokio::spawn(async move {
            while let Ok((stream, _)) = socket.accept().await {
                let stream: Box<dyn outbound::Stream> = Box::new(stream);
                let (mut stream, mut answer) = (BufReader::new(stream), "220 ready\r\n");
                let mut line = String::new();
                while stream.write_all(answer.as_bytes()).await.is_ok() {
                    line.clear();
                    if stream.read_line(&mut line).await.unwrap_or(0) == 0 {
                        break;
                    }
                    answer = if line.contains("<gone@") {
                        "550 <gone@example.com>: hush\r\n"
                    } else if line.contains("<busy@") {
                        "450 later\r\n"
                    } else if line.contains("<odd@") {
                        "501 bad address\r\n"
                    } else if line.starts_with("AUTH") {
                        "550 5.7.30 hush\r\n"
                    } else if line.starts_with("EHLO login.") {
                        "250-relay\r\n250 AUTH PLAIN\r\n"
                    } else if line.starts_with("EHLO") && tls.is_some() {
                        "250-relay\r\n250 STARTTLS\r\n"
                    } else {
                        "250 ok\r\n"
                    };
                    if line.starts_with("STARTTLS") {
                        stream.write_all(b"220 go on\r\n").await.unwrap();
                        let secured = identity::accept(stream.into_inner(), tls.clone().unwrap());
                        let Ok((secured, _)) = secured.await else { break };
                        let secured: Box<dyn outbound::Stream> = Box::new(secured);
                        (stream, answer) = (BufReader::new(secured), "");
                    }
                    if line.starts_with("DATA") {
                        stream.write_all(b"354 go on\r\n").await.unwrap();
                        let mut mail = String::new();
                        while !mail.ends_with("\r\n.\r\n") {
                            assert!(stream.read_line(&mut mail).await.unwrap() > 0);
                        }
                        received.lock().unwrap().push(mail);
                    }
                }
            }
        });
        listener
    }

    fn url(&self) -> String {
        format!("http://{}/{HIDDEN}", self.address)
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.received.lock().unwrap())
    }
}

fn header<'a>(request: &'a str, name: &str) -> &'a str {
    request.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
}

/// A node at which acme may call these listeners.
async fn start(mut config: Config, allowed: &[&String]) -> TestNode {
    config.egress.allow.insert("acme".to_owned(), allowed.iter().copied().cloned().collect());
    let node = TestNode::start_with(config).await;
    node.decide(tenant("acme")).await;
    node
}

async fn set(node: &TestNode, values: &[(&str, &str)]) {
    let (context, at) = (&node.context, (&name("acme"), &name("hook")));
    let command = set_command(context, &context.fork().0, at, values).unwrap();
    node.decide(command).await;
}

async fn send(node: &TestNode, notifier: &Notifier) -> Result<(), SendError> {
    let (sender, message) = (network_sender(&node.context), message(vec![alert("lost")]));
    let sent = sender.send(notifier, &message).await;
    let shown = format!("{sent:?}");
    assert!(![HIDDEN, "127.0.0.1", "localhost"].iter().any(|part| shown.contains(part)), "{shown}");
    sent
}

#[tokio::test]
async fn webhook_is_signed_with_the_newest_values_of_its_secret() {
    let receiver = Listener::http("200 OK".to_owned(), "").await;
    let node = start(Config::default(), &[&receiver.address]).await;
    let webhook = notifier(NotifierType::Webhook);
    let missing = send(&node, &webhook).await.unwrap_err();
    assert_eq!(missing.text, "the value url of secret hook is missing");
    let url = format!("{}\r\n", receiver.url());
    for (token, key, bytes) in [("one\n", "whsec_a2V5\n", "key"), ("two", "plain", "plain")] {
        set(&node, &[("url", url.as_str()), ("token", token), ("signingKey", key)]).await;
        send(&node, &webhook).await.unwrap();
        let request = receiver.take().remove(0);
        assert!(request.starts_with("POST /hush HTTP/1.1"), "{request}");
        assert_eq!(header(&request, "authorization"), format!("Bearer {}", token.trim()));
        assert_eq!(header(&request, "webhook-id"), "id");
        let seconds = header(&request, "webhook-timestamp").parse().unwrap();
        let body = request.split_once("\r\n\r\n").unwrap().1;
        let expected = signature(bytes.as_bytes(), "id", seconds, body);
        assert_eq!(header(&request, "webhook-signature"), expected);
    }
    // From Python's module hmac.
    assert_eq!(
        signature(b"key", "id", 1_700_000_000, "{}"),
        "v1,/Hqug/JsMUvI3mrKxx95W1oU9WZJN5/KNqtUvtF4fLc="
    );
    send(&node, &notifier(NotifierType::Alertmanager)).await.unwrap();
    assert!(receiver.take()[0].starts_with("POST /hush/api/v2/alerts "));
    for (key, value) in [("signingKey", "whsec_hush!"), ("token", "hush\nhush"), ("url", "hush")] {
        set(&node, &[(key, value)]).await;
        let error = send(&node, &webhook).await.unwrap_err();
        assert!(error.text.starts_with(&format!("the value {key} ")), "{error}");
    }
}

#[tokio::test]
async fn address_without_an_exception_is_reached_neither_directly_nor_by_a_redirect() {
    let inner = Listener::http("200 OK".to_owned(), "").await;
    let outer = Listener::http(format!("307 Moved\r\nLocation: {}", inner.url()), "").await;
    let node = start(Config::default(), &[&outer.address]).await;
    let webhook = notifier(NotifierType::Webhook);
    for host in ["127.0.0.1", "localhost", "0x7f.1", "[::ffff:127.0.0.1]"] {
        set(&node, &[("url", inner.url().replace("127.0.0.1", host).as_str())]).await;
        let error = send(&node, &webhook).await.unwrap_err();
        assert!(error.remedy.contains("[egress.allow]"), "{host}: {error}");
    }
    set(&node, &[("url", outer.url().replace("127.0.0.1", "localhost").as_str())]).await;
    assert!(send(&node, &webhook).await.unwrap_err().text.contains("307"));
    assert_eq!((outer.take().len(), inner.take().len()), (1, 0));
}

#[tokio::test]
async fn busy_dropping_and_silent_receivers_are_failures() {
    let busy = Listener::http("429 hush\r\nRetry-After: 7".to_owned(), HIDDEN).await;
    let teams = Listener::http("200 OK".to_owned(), "Webhook message delivery failed: hush").await;
    let node = start(Config::default(), &[&busy.address, &teams.address]).await;
    set(&node, &[("url", busy.url().as_str())]).await;
    let error = send(&node, &notifier(NotifierType::Slack)).await.unwrap_err();
    assert_eq!(error.text, "the receiver answered 429 Too Many Requests");
    assert_eq!(error.retry_after, Some(Duration::from_secs(7)));
    set(&node, &[("url", teams.url().as_str())]).await;
    assert!(
        send(&node, &notifier(NotifierType::Teams)).await.unwrap_err().text.contains("dropped")
    );

    let (silent, _socket, _) = Listener::bind().await;
    let mut config = Config::default();
    config.egress.send_timeout_ms = 100;
    let node = start(config, &[&silent.address]).await;
    set(&node, &[("url", silent.url().as_str())]).await;
    let error = send(&node, &notifier(NotifierType::Webhook)).await.unwrap_err();
    assert_eq!(
        error.text,
        "the receiver did not answer within 100ms, but the message may have arrived"
    );
}

#[test]
fn retry_after_is_seconds_or_a_date_and_at_most_an_hour() {
    let seconds = |text: &str| Some(retry_after(text, Timestamp(1_700_000_000_000))?.as_secs());
    assert_eq!(seconds("Tue, 14 Nov 2023 22:14:20 GMT"), Some(60));
    assert_eq!(seconds("Tue, 14 Nov 2023 22:00:00 GMT"), Some(0));
    assert_eq!(seconds("99999999999"), Some(3_600));
    assert_eq!(seconds("soon"), None);
}

#[tokio::test]
async fn mail_needs_tls_by_default_and_passes_a_closed_mailbox() {
    let relay = Listener::smtp(None).await;
    let node_with = async |tls: MailTls| {
        let (relay, from) = (relay.address.clone(), "muster <alerts@example.com>".to_owned());
        let domains = vec!["example.com".to_owned()];
        let mail = MailConfig { relay, from, tls, domains, ..MailConfig::default() };
        Box::pin(start(Config { mail, ..Config::default() }, &[])).await
    };
    let to = |to: &[&str]| Notifier {
        secret: None,
        to: to.iter().map(|address| (*address).to_owned()).collect(),
        ..notifier(NotifierType::Mail)
    };
    let node = node_with(MailTls::default()).await;
    let error = send(&node, &to(&["ops@example.com"])).await.unwrap_err();
    assert_eq!(error.text, "the mail relay does not offer STARTTLS");
    let node = node_with(MailTls::None).await;
    let error = send(&node, &to(&["gone@example.com"])).await.unwrap_err();
    assert_eq!(error.text, "the mail relay answered 550");
    let error = send(&node, &to(&["ops@example.org"])).await.unwrap_err();
    assert!(error.remedy.contains("mail.domains"), "{error}");
    assert!(relay.take().is_empty());
    let all = to(&["ops@example.com", "gone@example.com", "busy@example.com"]);
    let error = send(&node, &all).await.unwrap_err();
    assert!(error.is_partial && error.text.contains("not gone@example.com"), "{error}");
    let mail = relay.take().remove(0);
    assert_eq!(header(&mail, "Message-ID"), "<id@example.com>");
    assert_eq!(header(&mail, "Subject"), "[acme] FAILING: shop 2.1 crashes on 300 clusters");
    assert!(mail.contains("Examples: shop/north/web/0"), "{mail}");
}

#[tokio::test]
async fn self_signed_relay_is_trusted_only_with_its_file() {
    let (pem, server) = identity::self_signed_server("127.0.0.1").unwrap();
    let (listener, file) =
        (Listener::smtp(Some(server)).await, tempfile::NamedTempFile::new().unwrap());
    std::fs::write(file.path(), pem).unwrap();
    let (relay, from) = (listener.address.clone(), "alerts@example.com".to_owned());
    let mut config = MailConfig { relay, from, ..MailConfig::default() };
    let origin = Origin { control_plane: String::new(), console: None, now: Timestamp(0) };
    let (to, message) = (["ops@example.com".to_owned()], message(vec![alert("lost")]));
    let error = mail::send(&config, &to, &message, &origin).await.unwrap_err();
    assert!(error.text.contains("self-signed") && error.remedy.contains("mail.ca"), "{error}");
    config.ca = file.path().to_owned();
    mail::send(&config, &to, &message, &origin).await.unwrap();
    assert_eq!(listener.take().len(), 1);
}

#[tokio::test]
async fn test_alert_has_the_public_address_of_the_console() {
    let receiver = Listener::http("200 OK".to_owned(), "").await;
    let mut config = Config::default();
    config.web.public_url = "https://muster.example.com/".to_owned();
    let node = start(config, &[&receiver.address]).await;
    node.bind("ann", Scope::Tenant(name("acme")), Role::Operator).await;
    let spec = Box::new(ObjectSpec::Notifier(notifier(NotifierType::Webhook)));
    node.decide(Command::ApplyObject { tenant: name("acme"), draft: draft("on-call"), spec }).await;
    let mut client = v1::notifiers_client::NotifiersClient::new(node.client(Some(operator("ann"))));
    let request = v1::TestNotifierRequest { resource: "tenants/acme/notifiers/on-call".to_owned() };
    let status = client.test(request.clone()).await.unwrap_err();
    assert_eq!(api::status::ClientError::from(status).reason, api::reason::NOTIFIER_FAILED);
    set(&node, &[("url", receiver.url().as_str())]).await;
    let sent = client.test(request).await.unwrap().into_inner();
    let request = receiver.take().remove(0);
    assert_eq!(header(&request, "webhook-id"), sent.message_id);
    assert!(request.contains("https://muster.example.com/ui/#/acme/alerts"), "{request}");
}

#[tokio::test]
async fn stored_token_does_not_follow_a_new_url() {
    let node = start(Config::default(), &[]).await;
    node.bind("ann", Scope::Tenant(name("acme")), Role::Secrets).await;
    let client = v1::secrets_client::SecretsClient::new(node.client(Some(operator("ann"))));
    let change = async |values: &[(&'static str, &'static str)], remove: &[&str]| {
        let values = values.iter().map(|&(key, value)| (key.to_owned(), value.as_bytes().into()));
        let request = v1::SetSecretRequest {
            resource: "tenants/acme/secrets/hook".to_owned(),
            values: values.collect(),
            remove: remove.iter().map(|key| (*key).to_owned()).collect(),
            ..Default::default()
        };
        client.clone().set(request).await.map(drop)
    };
    let (first, second) = (("url", "https://a.example.com"), ("url", "https://b.example.com"));
    change(&[("token", HIDDEN)], &[]).await.unwrap();
    change(&[first], &[]).await.unwrap();
    let spec = Box::new(ObjectSpec::Notifier(notifier(NotifierType::Webhook)));
    node.decide(Command::ApplyObject { tenant: name("acme"), draft: draft("on-call"), spec }).await;
    for remove in [&[][..], &["url"][..]] {
        let status = change(&[second], remove).await.unwrap_err();
        assert!(status.message().contains("the stored token"), "{status}");
    }
    change(&[first], &[]).await.unwrap();
    change(&[second, ("token", "new")], &[]).await.unwrap();
    change(&[first], &["token"]).await.unwrap();
}

#[tokio::test]
async fn check_finds_a_wrong_setup_without_sending() {
    let receiver = Listener::http("200 OK".to_owned(), "").await;
    let other = Listener::http("200 OK".to_owned(), "").await;
    let node = start(Config::default(), &[&receiver.address]).await;
    let (sender, acme) = (network_sender(&node.context), name("acme"));
    let (webhook, mail) = (notifier(NotifierType::Webhook), notifier(NotifierType::Mail));
    assert!(sender.check(&acme, &mail).await.unwrap_err().text.contains("no mail relay"));
    for (url, is_right) in
        [("htp://x".to_owned(), false), (other.url(), false), (receiver.url(), true)]
    {
        set(&node, &[("url", url.as_str())]).await;
        assert_eq!(sender.check(&acme, &webhook).await.is_ok(), is_right, "{url}");
    }
    assert!(receiver.take().is_empty() && other.take().is_empty());
}
