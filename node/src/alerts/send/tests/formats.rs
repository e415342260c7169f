//! The bodies of messages, without a network.

use super::{alert, message, notifier};
use crate::alerts::{
    message::{Alert, Message},
    send::format::{Origin, alertmanager, can_be_opened, capacity, mail, slack, teams, webhook},
};
use model::{AlertHealth, Notifier, NotifierType, Timestamp};

fn origin() -> Origin {
    let console = Some("https://muster.example.com/ui/".to_owned());
    Origin { control_plane: "c1".to_owned(), console, now: Timestamp(1_700_000_060_000) }
}

#[test]
fn labels_stay_while_health_counts_and_texts_change() {
    let first = alert("jobs/shop/web/CRASHED");
    let later = Alert {
        health: AlertHealth::Degraded,
        cases: 1,
        title: "other".to_owned(),
        shared_labels: vec!["muster/site=ferry".to_owned()],
        // The clock of another leader.
        ended_at: Some(Timestamp(1_600_000_000_000)),
        ..first.clone()
    };
    let both = message(vec![first, later]);
    let posted = alertmanager(&both, &origin()).remove(0);
    assert_eq!(posted[0]["labels"], posted[1]["labels"]);
    assert_eq!(posted[0]["labels"]["alertname"], "MusterJobs");
    assert_eq!(posted[0]["endsAt"], "2023-11-14T23:14:20.000Z");
    assert_eq!(posted[1]["endsAt"], posted[1]["startsAt"]);
    for field in ["labels", "annotations"] {
        let mut names = posted[1][field].as_object().unwrap().keys();
        assert!(names.all(|name| name.bytes().all(|c| c.is_ascii_lowercase() || c == b'_')));
    }
    let hook = webhook(&both, &origin());
    assert_eq!(hook["status"], "firing");
    assert_eq!(hook["alerts"][1]["status"], "resolved");
    assert_eq!(hook["alerts"][0]["fingerprint"], hook["alerts"][1]["fingerprint"]);
    assert_eq!(hook["commonLabels"]["deployment"], "shop");
    assert!(hook["commonAnnotations"]["summary"].is_null());
}

#[test]
fn an_incident_has_an_identity_of_its_own_and_an_earlier_alert_keeps_its_one() {
    let hook = |incident: &str, ended_at| {
        let own = Alert { incident: incident.to_owned(), ended_at, ..alert("lost") };
        webhook(&message(vec![own]), &origin())
    };
    let (earlier, first, resolved) =
        (hook("", None), hook("a1", None), hook("a1", Some(Timestamp(1))));
    assert_eq!(earlier["groupKey"], Message::id_of(["c1", "acme", "on-call", "lost"]));
    assert!(
        earlier["commonLabels"]["incident"].is_null() && first["commonLabels"]["incident"] == "a1"
    );
    assert!(resolved["groupKey"] == first["groupKey"] && resolved["status"] == "resolved");
    let second = hook("b2", None);
    assert_ne!(first["groupKey"], second["groupKey"]);
    assert_ne!(first["alerts"][0]["fingerprint"], second["alerts"][0]["fingerprint"]);
}

#[test]
fn a_chat_gets_no_more_alerts_at_once_than_it_shows_with_all_names_and_lines() {
    let large = Alert {
        examples: (0..40).map(|site| format!("shop/site-{site}/web/0")).collect(),
        logs_command: "muster logs shop --previous".to_owned(),
        log_lines: vec![format!("<!channel> {}", "x".repeat(60)); 20],
        ..alert("lost")
    };
    let (all, chat) =
        (vec![large; 10], Notifier { log_lines: 20_u32.into(), ..notifier(NotifierType::Slack) });
    let part = message(all[..capacity(&chat, &all)].to_vec());
    let (chat, card) = (slack(&part, &origin()).to_string(), teams(&part, &origin()).to_string());
    assert!(!chat.contains("<!"), "{chat}");
    for body in [chat, card, mail(&part, &origin()).1, webhook(&part, &origin()).to_string()] {
        assert!(
            body.contains("site-39") && body.contains("xxx") && !body.contains("Left out"),
            "{body}"
        );
    }
}

#[test]
fn texts_of_jobs_stay_text() {
    let text = "<!channel> @here [a](b)\r\nBcc: eve@example.com =?utf-8?q?=0A?= \u{1b}\u{202e}";
    let (title, link) = (text.to_owned(), "#/a|b><!here".to_owned());
    let message = message(vec![Alert { title, text: text.to_owned(), link, ..alert("lost") }]);
    let chat = slack(&message, &origin());
    assert!(!chat.to_string().contains("<!"), "{chat}");
    assert!(!chat["text"].as_str().unwrap().contains("@here"));
    assert_eq!(chat["blocks"][0]["text"]["type"], "plain_text");
    let card = teams(&message, &origin()).to_string();
    assert!(card.contains("[a](b)") && !card.contains("\"TextBlock\""), "{card}");
    let (subject, body) = mail(&message, &origin());
    assert!(!subject.contains(char::is_control) && !subject.contains("=?"), "{subject}");
    assert!(!body.contains(['\r', '\u{1b}', '\u{202e}']) && !body.contains("\nBcc"), "{body}");
}

#[test]
fn large_messages_fit_their_receiver_and_count_the_rest() {
    for (letter, number) in [("a", 1_200), ("&", 200), ("😀", 200)] {
        let long = letter.repeat(if number > 200 { 10 } else { 700 });
        let large = Alert {
            title: long.clone(),
            text: long.clone(),
            examples: vec![long; 6],
            ..alert("lost")
        };
        let message = message(vec![large; number]);
        let chat = slack(&message, &origin());
        let blocks = chat["blocks"].as_array().unwrap();
        let length = |block: &serde_json::Value| {
            block["text"]["text"].as_str().map(|text| text.chars().count())
        };
        assert!(blocks.len() <= 50 && blocks.iter().filter_map(length).all(|chars| chars <= 3_000));
        let left_out = number - blocks.len() / 2;
        assert!(chat.to_string().contains(&format!("Left out: {left_out} firing.")));
        let card = teams(&message, &origin()).to_string();
        assert!(card.len() < 24_000 && card.contains("Left out: "), "{}", card.len());
        assert!(
            mail(&message, &origin()).1.contains(&format!("Left out: {} firing.", number - 100))
        );
        let hook = webhook(&message, &origin());
        let shown = hook["alerts"].as_array().unwrap().len();
        assert!(shown < number && hook.to_string().len() < 1 << 20);
        assert_eq!(hook["truncatedAlerts"], number - shown);
        let bodies = alertmanager(&message, &origin());
        assert_eq!(bodies.iter().map(|body| body.as_array().unwrap().len()).sum::<usize>(), number);
    }
}

#[test]
fn address_of_all_interfaces_gives_no_link() {
    assert!(can_be_opened("https://10.0.0.1:7402/ui/"));
    assert!(!can_be_opened("https://0.0.0.0:7402/ui/") && !can_be_opened("https://[::]:7402/ui/"));
    let (message, origin) = (message(vec![alert("lost")]), Origin { console: None, ..origin() });
    assert!(alertmanager(&message, &origin)[0][0].get("generatorURL").is_none());
    assert!(!slack(&message, &origin).to_string().contains("console"));
}

#[test]
fn mail_marks_a_test_and_names_the_command_for_logs() {
    let logs_command = "muster logs shop --previous".to_owned();
    let (subject, body) = mail(&message(vec![Alert { logs_command, ..alert("test") }]), &origin());
    assert!(subject.starts_with("[acme] TEST: "), "{subject}");
    assert!(body.contains("Details: exit code 1\n  Last lines: muster logs shop"), "{body}");
}
