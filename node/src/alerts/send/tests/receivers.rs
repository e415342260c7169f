//! PagerDuty, and mail relays that refuse a recipient or the login.

use super::*;
use serde_json::{Value, json};

async fn mail_to(config: &MailConfig, to: &[&str]) -> SendError {
    let origin = Origin { control_plane: String::new(), console: None, now: Timestamp(0) };
    let to: Vec<_> = to.iter().map(|address| (*address).to_owned()).collect();
    mail::send(config, &to, &message(vec![alert("lost")]), &origin).await.unwrap_err()
}

fn settings(relay: &Listener, from: &str) -> MailConfig {
    let (relay, domains) = (relay.address.clone(), vec!["example.com".to_owned()]);
    MailConfig {
        relay,
        from: from.to_owned(),
        tls: MailTls::None,
        domains,
        ..MailConfig::default()
    }
}

#[tokio::test]
async fn no_recipient_keeps_a_mail_from_the_others() {
    let relay = Listener::smtp(None).await;
    let config = settings(&relay, "alerts@example.com");
    let to = ["busy@example.com", "odd@example.com", "ann@example.org", "ops@example.com"];
    let error = mail_to(&config, &to).await;
    assert_eq!((error.is_partial, relay.take().len()), (true, 1));
    assert_eq!(error.deferred, to[..1]);
    assert_eq!(error.rejected, to[1..3]);
    assert!(error.text.contains("not busy@example.com (the relay answered 450)"), "{error}");
    assert_eq!(mail_to(&config, &to[1..2]).await.rejected, to[1..2]);
    assert!(!mail_to(&config, &to[..3]).await.is_partial && relay.take().is_empty());
}

#[tokio::test]
async fn refused_login_does_not_blame_the_recipients() {
    let (relay, file) = (Listener::smtp(None).await, tempfile::NamedTempFile::new().unwrap());
    std::fs::write(file.path(), HIDDEN).unwrap();
    for (from, text, remedy) in [
        ("alerts@login.example.com", "5.7.30: Microsoft 365", "mail.protection.outlook.com:25"),
        ("alerts@example.com", "offers no login", "remove mail.username"),
    ] {
        let (username, password_file) = ("muster".to_owned(), file.path().to_owned());
        let config = MailConfig { username, password_file, ..settings(&relay, from) };
        let error = mail_to(&config, &["ops@example.com"]).await;
        assert!(error.text.contains(text) && error.remedy.contains(remedy), "{error}");
        assert!(!error.to_string().contains(HIDDEN));
    }
}

#[tokio::test]
async fn pagerduty_resolves_each_incident_under_the_key_that_triggered_it() {
    let receiver = Listener::http("202 Accepted".to_owned(), "").await;
    let wrong = Listener::http("400 Bad".to_owned(), HIDDEN).await;
    let node = start(Config::default(), &[&receiver.address, &wrong.address]).await;
    let pagerduty = notifier(NotifierType::Pagerduty);
    set(&node, &[("url", wrong.url().as_str())]).await;
    assert_eq!(
        send(&node, &pagerduty).await.unwrap_err().text,
        "the value token of secret hook is missing"
    );
    set(&node, &[("token", HIDDEN)]).await;
    assert!(send(&node, &pagerduty).await.unwrap_err().remedy.contains("integration key"));

    set(&node, &[("url", receiver.url().as_str())]).await;
    let of = |incident: &str| Alert {
        incident: incident.to_owned(),
        title: "x".repeat(2_000),
        ..alert("lost")
    };
    let ended = Alert { ended_at: Some(Timestamp(1)), ..of("a") };
    let all = message(vec![of("a"), of("b"), ended]);
    network_sender(&node.context).send(&pagerduty, &all).await.unwrap();
    let read = |request: &String| {
        assert_eq!(header(request, "authorization"), "");
        serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap()
    };
    let events: Vec<Value> = receiver.take().iter().map(read).collect();
    let (key, payload) = (&events[0]["dedup_key"], &events[0]["payload"]);
    assert_eq!(events[0]["event_action"], "trigger");
    assert_eq!(payload["severity"], all.alerts[0].severity.as_str());
    assert_eq!(payload["timestamp"], "2023-11-14T22:13:20.000Z");
    assert!(payload["summary"].as_str().unwrap().len() <= 1_024);
    assert_ne!(events[1]["dedup_key"], *key);
    assert_eq!(
        events[2],
        json!({ "routing_key": HIDDEN, "event_action": "resolve", "dedup_key": key })
    );
}
