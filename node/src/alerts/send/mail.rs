//! Sends a message as a plain-text mail, by the relay in the node's settings.

use super::{
    SendError,
    format::{self, Origin},
    smtp::{RelayError, open},
};
use crate::alerts::message::Message;
use lettre::{
    Address,
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue},
    },
    transport::smtp::{
        self,
        authentication::{Credentials, DEFAULT_MECHANISMS},
        client::AsyncSmtpConnection,
        commands::{Data, Mail, Rcpt},
        extension::{ClientId, MailBodyParameter, MailParameter},
        response::Severity,
    },
};
use node_core::{
    blocking::aside,
    config::{MailConfig, MailTls},
};
use outbound::{Kind, Tls};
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
    let settings = config.clone();
    let files = aside(move || read_files(&settings)).await;
    let (tls, login) = files.map_err(|_| bad_setting("mail.relay"))??;
    let mut session =
        Box::pin(open(host, port, config.tls, &tls, &hello)).await.map_err(of_relay)?;
    let sent = Box::pin(submit(&mut session, login, &mail)).await;
    // The wait for the answer to QUIT must not use up the attempt's time, because the mail would be sent again.
    tokio::spawn(async move {
        let _closed = tokio::time::timeout(Duration::from_secs(1), session.abort()).await;
    });
    sent.map_err(of_relay)?.map_or(Ok(()), |rejected| Err(of_recipient(&rejected, message)))
}

/// Returns a recipient that the relay has rejected. One closed mailbox must not keep alerts from the others.
async fn submit(
    session: &mut AsyncSmtpConnection,
    login: Option<Credentials>,
    mail: &lettre::Message,
) -> Result<Option<Address>, RelayError> {
    if let Some(login) = login {
        session.auth(DEFAULT_MECHANISMS, &login).await?;
    }
    let (envelope, text, mut options) = (mail.envelope(), mail.formatted(), Vec::new());
    // Only addresses are not encoded as ASCII.
    if !text.is_ascii() {
        options =
            vec![MailParameter::SmtpUtfEight, MailParameter::Body(MailBodyParameter::EightBitMime)];
    }
    session.command(Mail::new(envelope.from().cloned(), options)).await?;
    let mut rejected = Vec::new();
    for to in envelope.to() {
        // After a closed mailbox no attempt can reach everybody, so a busy one is skipped too.
        let is_partial = !rejected.is_empty();
        let skips =
            |error: &smtp::Error| is_of_mailbox(error) || (is_partial && error.status().is_some());
        match session.command(Rcpt::new(to.clone(), Vec::new())).await {
            Ok(_) => {}
            Err(error) if skips(&error) && rejected.len() + 1 < envelope.to().len() => {
                tracing::warn!(%error, "the mail relay rejected a recipient");
                rejected.push(to.clone());
            }
            Err(error) => return Err(error.into()),
        }
    }
    let is_accepted = session.command(Data).await?.has_code(354)
        && session.message(&text).await?.code().severity == Severity::PositiveCompletion;
    if is_accepted { Ok(rejected.into_iter().next()) } else { Err(RelayError::OutOfStep) }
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
fn read_files(config: &MailConfig) -> Result<(Tls, Option<Credentials>), SendError> {
    let has_ca = config.tls != MailTls::None && !config.ca.as_os_str().is_empty();
    let tls = Tls::from_file(has_ca.then_some(config.ca.as_path()))
        .map_err(|_| bad_setting("mail.ca"))?;
    if config.username.is_empty() {
        return Ok((tls, None));
    }
    let file = fs::read(&config.password_file).ok();
    let password = file.as_deref().and_then(outbound::credential);
    let password = password.ok_or_else(|| bad_setting("mail.password_file"))?.to_owned();
    Ok((tls, Some(Credentials::new(config.username.clone(), password))))
}

fn bad_setting(setting: &str) -> SendError {
    let text = format!("the control node cannot use its setting {setting}");
    SendError::new(text, "correct the setting, or the file that it names")
}

fn is_of_mailbox(error: &smtp::Error) -> bool {
    error.status().is_some_and(|code| code.to_string().starts_with("55"))
}

fn of_recipient(to: &Address, message: &Message) -> SendError {
    let notifier = &message.notifier;
    let text =
        format!("the mail relay rejected some recipients, such as {to}, and accepted the others");
    let remedy = format!("correct the recipients, then run `muster notifier test {notifier}`");
    SendError { is_partial: true, ..SendError::new(text, remedy) }
}

/// The relay belongs to the operator of the nodes, so only their log gets its name and its words.
fn of_relay(error: RelayError) -> SendError {
    tracing::warn!(%error, "the mail relay did not accept a mail");
    let settings = "check the settings in [mail]; the control node's log has the details";
    let code = if let RelayError::Smtp(error) = &error { error.status() } else { None };
    match (error, code) {
        (RelayError::Smtp(error), Some(code)) if is_of_mailbox(&error) => SendError::new(
            format!("the mail relay answered {code}"),
            "check the notifier's recipients, and that the relay accepts mail.from",
        ),
        (_, Some(code)) => SendError::new(format!("the mail relay answered {code}"), settings),
        (RelayError::NoStarttls, _) => {
            SendError::new("the mail relay does not offer STARTTLS", "change the setting mail.tls")
        }
        (RelayError::Outbound(error), _) if error.kind == Kind::Certificate => SendError::new(
            format!("the mail relay is not trusted: {error}"),
            error.remedy.unwrap_or("name the file with its authority in the setting mail.ca"),
        ),
        (RelayError::Outbound(outbound::Error { kind: Kind::Proxy(fault), .. }), _) => {
            SendError::of_proxy(fault)
        }
        _ => SendError::new("the connection to the mail relay failed", settings),
    }
}
