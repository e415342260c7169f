//! Sends a message as a plain-text mail, by the relay in the node's settings.

use super::{
    SendError,
    format::{self, Origin},
};
use crate::{
    alerts::message::Message,
    artifacts::aside,
    config::{MailConfig, MailTls},
};
use lettre::{
    AsyncSmtpTransport, AsyncTransport, Tokio1Executor,
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue},
    },
    transport::smtp::{
        self, AsyncSmtpTransportBuilder,
        authentication::Credentials,
        client::{Certificate, Tls, TlsParameters},
        extension::ClientId,
    },
};
use std::{
    fs,
    time::{Duration, UNIX_EPOCH},
};

pub(super) async fn send(
    config: &MailConfig,
    to: &[String],
    message: &Message,
    origin: &Origin,
) -> Result<(), SendError> {
    let ((host, port), from) = relay_and_sender(config)?;
    let hello = ClientId::Domain(from.email.domain().to_owned());
    let mail = compose(from, recipients(config, to)?, message, origin)?;
    let (config, host) = (config.clone(), host.to_owned());
    let relay = aside(move || relay(&config, host, port)).await;
    let relay = relay.map_err(|_| bad_setting("mail.relay"))??.hello_name(hello);
    let attempt = |is_partial: bool| {
        let relay = relay.clone().allow_partial_recipients(is_partial);
        let (transport, mail) = (relay.build::<Tokio1Executor>(), mail.clone());
        Box::pin(async move { transport.send(mail).await.map(drop) })
    };
    match attempt(false).await {
        // One closed mailbox must not keep alerts from the others.
        Err(error) if is_of_mailbox(&error) && to.len() > 1 => {
            attempt(true).await.map_err(|error| of_relay(&error))?;
            Err(of_recipients(&error, to, message))
        }
        sent => sent.map_err(|error| of_relay(&error)),
    }
}

/// Checks that there is a relay, and that the settings permit all recipients.
pub(super) fn check(config: &MailConfig, to: &[String]) -> Result<(), SendError> {
    relay_and_sender(config)?;
    recipients(config, to).map(drop)
}

fn relay_and_sender(config: &MailConfig) -> Result<((&str, u16), Mailbox), SendError> {
    config.address().zip(config.from.parse::<Mailbox>().ok()).ok_or_else(|| {
        let remedy = "set mail.relay and mail.from on every control node";
        SendError::new("the control node has no mail relay", remedy)
    })
}

fn recipients(config: &MailConfig, to: &[String]) -> Result<Vec<Mailbox>, SendError> {
    let read = |text: &String| {
        let mailbox = text.parse::<Mailbox>().map_err(|_| {
            SendError::new(format!("{text} is not a mail address"), "correct the notifier's to")
        })?;
        let is_own = |domain: &String| domain.eq_ignore_ascii_case(mailbox.email.domain());
        if config.domains.is_empty() || config.domains.iter().any(is_own) {
            return Ok(mailbox);
        }
        let remedy =
            "remove the recipient, or add its domain to mail.domains on every control node";
        Err(SendError::new(format!("the control node sends no mail to {text}"), remedy))
    };
    to.iter().map(read).collect()
}

fn compose(
    from: Mailbox,
    to: Vec<Mailbox>,
    message: &Message,
    origin: &Origin,
) -> Result<lettre::Message, SendError> {
    let (subject, body) = format::mail(message, origin);
    // Keeps out-of-office replies away.
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    let builder = lettre::Message::builder()
        .message_id(Some(format!("<{}@{}>", message.id, from.email.domain())))
        .from(from)
        .date(UNIX_EPOCH + Duration::from_millis(origin.now.0))
        .subject(subject)
        .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()))
        .header(ContentType::TEXT_PLAIN);
    to.into_iter().fold(builder, |builder, to| builder.to(to)).body(body).map_err(|error| {
        SendError::new(format!("the mail cannot be written: {error}"), "correct the notifier's to")
    })
}

/// Reads the files of the settings and the system's certificates, so it blocks.
fn relay(
    config: &MailConfig,
    host: String,
    port: u16,
) -> Result<AsyncSmtpTransportBuilder, SendError> {
    let parameters = || -> Result<TlsParameters, SendError> {
        let mut builder = TlsParameters::builder(host.clone());
        if !config.ca.as_os_str().is_empty() {
            let ca = fs::read(&config.ca).ok().and_then(|pem| Certificate::from_pem(&pem).ok());
            builder = builder.add_root_certificate(ca.ok_or_else(|| bad_setting("mail.ca"))?);
        }
        builder.build().map_err(|_| bad_setting("mail.ca"))
    };
    let tls = match config.tls {
        MailTls::Starttls => Tls::Required(parameters()?),
        MailTls::Tls => Tls::Wrapper(parameters()?),
        MailTls::None => Tls::None,
    };
    let relay = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host).port(port).tls(tls);
    if config.username.is_empty() {
        return Ok(relay);
    }
    let password =
        fs::read_to_string(&config.password_file).map_err(|_| bad_setting("mail.password_file"))?;
    let password = password.trim_end_matches(['\r', '\n']).to_owned();
    Ok(relay.credentials(Credentials::new(config.username.clone(), password)))
}

fn bad_setting(setting: &str) -> SendError {
    let text = format!("the control node cannot use its setting {setting}");
    SendError::new(text, "correct the setting, or the file that it names")
}

fn is_of_mailbox(error: &smtp::Error) -> bool {
    error.status().is_some_and(|code| code.to_string().starts_with("55"))
}

/// The client does not say whom the relay has rejected, but many relays name the recipient in their answer.
fn of_recipients(error: &smtp::Error, to: &[String], message: &Message) -> SendError {
    let (tenant, notifier) = (&message.tenant, &message.notifier);
    tracing::warn!(%tenant, %notifier, %error, "the mail relay rejected some recipients");
    let answer = error.to_string();
    let named = to.iter().find(|address| answer.contains(&format!("<{address}>")));
    let example = named.map(|address| format!(", such as {address}")).unwrap_or_default();
    let text = format!("the mail relay rejected some recipients{example}, and accepted the others");
    let remedy = format!("correct the recipients, then run `muster notifier test {notifier}`");
    SendError { is_partial: true, ..SendError::new(text, remedy) }
}

/// The relay belongs to the operator of the nodes, so only their log gets its name and its words.
fn of_relay(error: &smtp::Error) -> SendError {
    tracing::warn!(%error, "the mail relay did not accept a mail");
    let settings = "check the settings in [mail]; the control node's log has the details";
    match error.status() {
        Some(code) if is_of_mailbox(error) => SendError::new(
            format!("the mail relay answered {code}"),
            "check the notifier's recipients, and that the relay accepts mail.from",
        ),
        Some(code) => SendError::new(format!("the mail relay answered {code}"), settings),
        None if error.to_string().contains("STARTTLS") => {
            SendError::new("the mail relay does not offer STARTTLS", "change the setting mail.tls")
        }
        None if error.to_string().contains("certificate") => SendError::new(
            "the mail relay's certificate is not trusted",
            "name the file with its authority in the setting mail.ca",
        ),
        None => SendError::new("the connection to the mail relay failed", settings),
    }
}
