//! Sends a message as a plain-text mail, by the relay in the node's settings.

use super::{
    SendError,
    format::{self, Origin},
    smtp::{RelayError, open},
};
use crate::alerts::message::Message;
use lettre::{
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue},
    },
    transport::smtp::{
        authentication::{Credentials, DEFAULT_MECHANISMS},
        client::AsyncSmtpConnection,
        commands::{Data, Mail, Rcpt},
        extension::{ClientId, MailBodyParameter, MailParameter},
        response::{Code, Severity},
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

/// Most recipients that an error names.
const NAMED_MAX: usize = 3;

/// A recipient that did not get a mail, and the relay's answer; `None` if the node's settings forbid it.
type Missed = (String, Option<Code>);

pub(super) async fn send(
    config: &MailConfig,
    to: &[String],
    message: &Message,
    origin: &Origin,
) -> Result<(), SendError> {
    let ((host, port), from) = relay_and_sender(config)?;
    let hello = ClientId::Domain(from.email.domain().to_owned());
    let permitted: Vec<_> = to.iter().filter_map(|to| recipient(config, to).ok()).collect();
    if permitted.is_empty() {
        check(config, to)?;
    }
    let mail = compose(from, permitted, message, origin)?;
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
    let is_final = matches!(&sent, Err(RelayError::Recipients(error)) if error.is_permanent());
    let last = mail.envelope().to().last().filter(|_| is_final).map(ToString::to_string);
    let rejected = last.into_iter().collect();
    let mut missed = sent.map_err(|error| SendError { rejected, ..of_relay(error) })?;
    missed
        .extend(to.iter().filter(|to| recipient(config, to).is_err()).map(|to| (to.clone(), None)));
    if missed.is_empty() { Ok(()) } else { Err(of_missed(&missed, message)) }
}

/// Returns the recipients that the relay has refused. None of them may keep alerts from the others.
async fn submit(
    session: &mut AsyncSmtpConnection,
    login: Option<Credentials>,
    mail: &lettre::Message,
) -> Result<Vec<Missed>, RelayError> {
    if let Some(login) = login {
        session.auth(DEFAULT_MECHANISMS, &login).await.map_err(RelayError::Login)?;
    }
    let (envelope, text, mut options) = (mail.envelope(), mail.formatted(), Vec::new());
    // Only addresses are not encoded as ASCII.
    if !text.is_ascii() {
        options =
            vec![MailParameter::SmtpUtfEight, MailParameter::Body(MailBodyParameter::EightBitMime)];
    }
    session.command(Mail::new(envelope.from().cloned(), options)).await?;
    let mut missed = Vec::new();
    for to in envelope.to() {
        match session.command(Rcpt::new(to.clone(), Vec::new())).await {
            Ok(_) => {}
            Err(error) if error.status().is_none() => return Err(error.into()),
            Err(error) if missed.len() + 1 == envelope.to().len() => {
                return Err(RelayError::Recipients(error));
            }
            Err(error) => {
                tracing::warn!(%error, "the mail relay refused a recipient");
                missed.push((to.to_string(), error.status()));
            }
        }
    }
    let is_accepted = session.command(Data).await?.has_code(354)
        && session.message(&text).await?.code().severity == Severity::PositiveCompletion;
    if is_accepted { Ok(missed) } else { Err(RelayError::OutOfStep) }
}

/// Checks that there is a relay, and that the settings permit all recipients.
pub(super) fn check(config: &MailConfig, to: &[String]) -> Result<(), SendError> {
    relay_and_sender(config)?;
    to.iter().try_for_each(|to| recipient(config, to).map(drop))
}

fn relay_and_sender(config: &MailConfig) -> Result<((&str, u16), Mailbox), SendError> {
    config.address().zip(config.from.parse::<Mailbox>().ok()).ok_or_else(|| {
        let remedy = "set mail.relay and mail.from on every control node";
        SendError::new("the control node has no mail relay", remedy)
    })
}

fn recipient(config: &MailConfig, text: &str) -> Result<Mailbox, SendError> {
    let mailbox = text.parse::<Mailbox>().map_err(|_| {
        SendError::new(format!("{text} is not a mail address"), "correct the notifier's to")
    })?;
    let is_own = |domain: &String| domain.eq_ignore_ascii_case(mailbox.email.domain());
    if config.domains.is_empty() || config.domains.iter().any(is_own) {
        return Ok(mailbox);
    }
    let remedy = "remove the recipient, or add its domain to mail.domains on every control node";
    Err(SendError::new(format!("the control node sends no mail to {text}"), remedy))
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

fn of_missed(missed: &[Missed], message: &Message) -> SendError {
    let named = missed.iter().take(NAMED_MAX).map(|(to, code)| match code {
        Some(code) => format!("{to} (the relay answered {code})"),
        None => format!("{to} (not permitted by mail.domains)"),
    });
    let more = if missed.len() > NAMED_MAX { " and more" } else { "" };
    let names = named.collect::<Vec<_>>().join(", ");
    let text = format!("the mail reached some recipients, but not {names}{more}");
    let notifier = &message.notifier;
    let remedy = format!(
        "check these addresses and their mailboxes, then run `muster notifier test {notifier}`"
    );
    let mut error = SendError { is_partial: true, ..SendError::new(text, remedy) };
    for (to, code) in missed {
        let is_temporary =
            code.is_some_and(|code| code.severity == Severity::TransientNegativeCompletion);
        let list = if is_temporary { &mut error.deferred } else { &mut error.rejected };
        list.push(to.clone());
    }
    error
}

/// The relay belongs to the operator of the nodes, so only their log gets its name and its words.
fn of_relay(error: RelayError) -> SendError {
    tracing::warn!(%error, "the mail relay did not accept a mail");
    let settings = "check the settings in [mail]; the control node's log has the details";
    let (code, words) = match &error {
        RelayError::Smtp(error) | RelayError::Login(error) | RelayError::Recipients(error) => {
            (error.status(), error.to_string())
        }
        _ => (None, String::new()),
    };
    // 5.7.139 is also the answer to a wrong password.
    let bans_passwords =
        |word: &&str| *word == "5.7.30" || (*word == "5.7.139" && words.contains("disabled"));
    if let Some(status) = words.split_whitespace().find(bans_passwords) {
        return SendError::new(
            format!(
                "the mail relay answered {status}: Microsoft 365 does not accept a login with a password"
            ),
            "set mail.relay to the MX of your domain, such as example-com.mail.protection.outlook.com:25, remove \
             mail.username and mail.password_file, and add an inbound connector for the control nodes' addresses",
        );
    }
    match (error, code) {
        (RelayError::Login(error), None) if error.is_client() => SendError::new(
            "the mail relay offers no login with a password",
            "remove mail.username and mail.password_file, or set another mail.relay",
        ),
        (RelayError::Login(_), Some(code)) => SendError::new(
            format!("the mail relay answered {code} to the login"),
            "check mail.username and mail.password_file; the control node's log has the details",
        ),
        (error, Some(code)) => {
            let remedy = match (error, u16::from(code)) {
                (RelayError::Recipients(_), 450..=459 | 550..=559) => {
                    "check the notifier's recipients, and that the relay accepts mail.from"
                }
                (_, 550..=559) => {
                    "check that the relay accepts mail.from; the control node's log has the details"
                }
                _ => settings,
            };
            SendError::new(format!("the mail relay answered {code}"), remedy)
        }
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
