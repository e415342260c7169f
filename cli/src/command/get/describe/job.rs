//! The description of one job.

use super::{facts, history, indented, policy, resources, since_text, volumes};
use crate::{
    command::{Session, pods},
    failure::Failure,
    render::{self, arguments, number, pairs, phase, placement, short_digest, word, words},
};
use serde_json::Value;

pub(super) async fn print(session: &Session, one: Value, is_present: bool) -> Result<(), Failure> {
    let has_pods = is_present && pods::is_chart(&one);
    let reason = render::reason(&one);
    let why = reason.and_then(|reason| Some((reason, api::job_reason::meaning(reason)?)));
    let transitions = history::transitions(session, &one).await?;
    if session.printer.is_structured() {
        let mut document = one.clone();
        if let Some((_, meaning)) = why {
            document["meaning"] = meaning.into();
        }
        document["transitions"] = transitions.into();
        if has_pods {
            document["pods"] = pods::of_job(session, &one).await.ok().into();
        }
        return session.printer.document(&document);
    }
    let (copy, workload) = (placement(&one), &one["workload"]);
    let process = &workload["process"];
    let since = match &copy["current"]["since"] {
        Value::Null => &one["trouble"]["since"],
        since => since,
    };
    let state = [
        ("Name", render::job_name(&one)),
        ("Phase", since_text(&phase(&one), since)),
        ("Host", word(&copy["host"])),
        ("Detail", render::detail(&one)),
        ("Meaning", why.map_or_else(String::new, |(_, meaning)| meaning.to_owned())),
        ("Restarts", number(&copy["current"]["restarts"]).to_string()),
    ];
    session.printer.text(&facts(&state))?;
    if has_pods {
        pods::print(session, &one, "Pods").await?;
    }
    let spec = [
        ("Version", word(&workload["version"])),
        ("Image", short_digest(&workload["image"])),
        ("Command", arguments(&process["command"])),
        ("Arguments", arguments(&process["args"])),
        ("User", word(&process["user"])),
        ("Volumes", volumes(&process["volumes"])),
        ("Devices", words(&process["devices"])),
        ("Namespace", word(&process["namespace"])),
        ("Limits", resources(&workload["limits"])),
        ("Reserved", resources(&one["reserved"])),
        ("Policy", policy(workload)),
        ("Environment", pairs(&workload["env"])),
        ("Zones", words(&workload["zones"])),
    ];
    session.printer.text(&format!("\nSpec:\n{}", indented(&facts(&spec))))?;
    let lines: String = transitions.iter().map(history::line).collect();
    if lines.is_empty() {
        Ok(())
    } else {
        session.printer.text(&format!("\nTransitions:\n{lines}"))
    }
}
