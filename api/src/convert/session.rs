//! Conversions of the messages of an agent's session: orders, reports and their answers.

use super::{
    field::{self, FieldContext, FieldResult},
    job::{
        error_from_proto, error_to_proto, key_from_proto, key_to_proto, phase_from_proto,
        phase_to_proto, scheduled_from_proto, scheduled_to_proto,
    },
    rejection,
};
use crate::v1::{self, agent_message::Message};
use model::{
    Assignment, GroupVersion, GuardTimes, JobKey, Order, Rejection, Report, Revision, Uid,
    UpdateRules,
};

/// Most reports in one message.
pub const REPORTS_MAX: usize = 4_096;

/// The message of an order.
pub fn order_to_proto(order: &Order) -> v1::Order {
    v1::Order {
        key: Some(key_to_proto(&order.key)),
        assignment: order.assignment.0,
        scheduled: Some(scheduled_to_proto(&order.scheduled)),
        data_elsewhere: order.data_elsewhere,
        deployment_uid: order.deployment.as_ref().map(Uid::to_string).unwrap_or_default(),
        rules: (order.rules != UpdateRules::default()).then(|| rules_to_proto(&order.rules)),
    }
}

/// The digest by which node and agent recognise an order. If two releases differ in it, the order is sent again.
pub fn order_digest(order: &v1::Order) -> u64 {
    use std::hash::{DefaultHasher, Hasher as _};
    let mut hasher = DefaultHasher::new();
    hasher.write(&prost::Message::encode_to_vec(order));
    hasher.finish()
}

fn rules_to_proto(rules: &UpdateRules) -> v1::UpdateRules {
    v1::UpdateRules {
        deadline_ms: rules.deadline_ms,
        pauses: rules.pauses,
        is_urgent: *rules.is_urgent,
        stops_when_idle: *rules.stops_when_idle,
        probation_ms: *rules.probation_ms,
        is_rollback: *rules.is_rollback,
        migrations_mark: *rules.migrations_mark,
        standby: rules.standby,
        start_period_ms: rules.times.start_period_ms,
        stop_lead_ms: rules.times.stop_lead_ms,
        min_start_ms: *rules.min_start_ms,
        database_variables: rules.database_variables.clone(),
        secrets_mark: rules.secrets_mark,
        rolls_back_from: rules.rolls_back.as_ref().map_or(0, |revisions| revisions.start.0),
        rolled_back_at: rules.rolls_back.as_ref().map_or(0, |revisions| revisions.end.0),
        group: rules.group.as_ref().map(|group| v1::GroupVersion {
            spec_revision: group.spec_revision.0,
            members: group.members.iter().map(ToString::to_string).collect(),
            late_members: group.late_members.iter().map(ToString::to_string).collect(),
            late_images: group.late_images.iter().map(ToString::to_string).collect(),
            by_partition: group.by_partition,
        }),
    }
}

fn rules_from_proto(rules: v1::UpdateRules) -> FieldResult<UpdateRules> {
    let v1::UpdateRules { deadline_ms, pauses, standby, start_period_ms, stop_lead_ms, .. } = rules;
    Ok(UpdateRules {
        deadline_ms,
        pauses,
        standby,
        times: GuardTimes { start_period_ms, stop_lead_ms },
        min_start_ms: rules.min_start_ms.into(),
        is_urgent: rules.is_urgent.into(),
        stops_when_idle: rules.stops_when_idle.into(),
        probation_ms: rules.probation_ms.into(),
        is_rollback: rules.is_rollback.into(),
        migrations_mark: rules.migrations_mark.into(),
        database_variables: rules.database_variables,
        secrets_mark: rules.secrets_mark,
        rolls_back: (rules.rolled_back_at > 0)
            .then_some(Revision(rules.rolls_back_from)..Revision(rules.rolled_back_at))
            .into(),
        group: rules.group.map(group_from_proto).transpose().within("group")?.map(Into::into),
    })
}

fn group_from_proto(group: v1::GroupVersion) -> FieldResult<GroupVersion> {
    let names = |at: &str, all: &[String]| -> FieldResult<_> {
        all.iter().map(|text| field::name(at, text)).collect()
    };
    let images = group.late_images.iter().map(|text| field::digest("late_images", text));
    Ok(GroupVersion {
        spec_revision: Revision(group.spec_revision),
        members: names("members", &group.members)?,
        late_members: names("late_members", &group.late_members)?,
        late_images: images.collect::<Result<_, _>>()?,
        by_partition: group.by_partition,
    })
}

/// The order of a message.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn order_from_proto(order: v1::Order) -> FieldResult<Order> {
    let uid = Some(&order.deployment_uid).filter(|text| !text.is_empty());
    Ok(Order {
        deployment: uid.map(|text| field::uid("deployment_uid", text)).transpose()?,
        key: key_from_proto("key", order.key)?,
        assignment: Assignment(order.assignment),
        scheduled: scheduled_from_proto(order.scheduled)?,
        data_elsewhere: order.data_elsewhere,
        rules: rules_from_proto(order.rules.unwrap_or_default()).within("rules")?,
    })
}

/// The message about a removed order.
pub fn removed_to_proto(key: &JobKey, assignment: Assignment) -> v1::OrderRemoved {
    v1::OrderRemoved { key: Some(key_to_proto(key)), assignment: assignment.0 }
}

/// The removed order of a message.
///
/// # Errors
/// `FIELD` when the key is missing or malformed.
pub fn removed_from_proto(removed: v1::OrderRemoved) -> FieldResult<(JobKey, Assignment)> {
    Ok((key_from_proto("key", removed.key)?, Assignment(removed.assignment)))
}

/// The message of a report.
pub fn report_to_proto(report: &Report) -> v1::Report {
    v1::Report {
        key: Some(key_to_proto(&report.key)),
        assignment: report.assignment.0,
        order: report.order.0,
        phase: phase_to_proto(report.phase).into(),
        spec_revision: report.spec_revision.0,
        image: report.image.to_string(),
        restarts: report.restarts,
        data_left_behind: report.data_left_behind,
        still_ready: *report.still_ready,
        ready_on_other_ports: *report.ready_on_other_ports,
        completed: *report.completed,
        download: report.download.as_deref().map(super::job::download_to_proto),
        error: report.error.as_ref().map(error_to_proto),
    }
}

/// The reports in an agent's outgoing bytes: whole uncompressed messages, each after gRPC's
/// five-byte header. For tests that check an agent's output. Empty if the bytes are not messages.
pub fn reports_sent(mut bytes: &[u8]) -> Vec<v1::Report> {
    let mut reports = Vec::new();
    while let Some(([_, length @ ..], rest)) = bytes.split_first_chunk::<5>() {
        let Some((message, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)
        else {
            break;
        };
        bytes = rest;
        if let Ok(v1::AgentMessage { message: Some(Message::Reports(sent)) }) =
            prost::Message::decode(message)
        {
            reports.extend(sent.items);
        }
    }
    reports
}

/// The report of a message.
///
/// # Errors
/// `FIELD` at the first field that is missing or malformed.
pub fn report_from_proto(report: v1::Report) -> FieldResult<Report> {
    Ok(Report {
        key: key_from_proto("key", report.key)?,
        assignment: Assignment(report.assignment),
        order: Revision(report.order),
        phase: phase_from_proto(report.phase)?,
        spec_revision: Revision(report.spec_revision),
        image: field::digest("image", &report.image)?,
        restarts: report.restarts,
        data_left_behind: report.data_left_behind,
        still_ready: report.still_ready.into(),
        ready_on_other_ports: report.ready_on_other_ports.into(),
        completed: report.completed.into(),
        download: report
            .download
            .as_ref()
            .map(super::job::download_from_proto)
            .map(Box::new)
            .into(),
        error: report.error.map(error_from_proto),
    })
}

/// All reports of a message, in order.
///
/// # Errors
/// `FIELD` at the first malformed item, or when there are more than [`REPORTS_MAX`].
pub fn reports_from_proto(reports: v1::Reports) -> FieldResult<Vec<Report>> {
    if reports.items.len() > REPORTS_MAX {
        return Err(crate::reason::bad_field(
            "items",
            format!("a message holds at most {REPORTS_MAX} reports"),
            "send them in several messages",
        ));
    }
    let read = |(at, report)| report_from_proto(report).within(format_args!("items[{at}]"));
    reports.items.into_iter().enumerate().map(read).collect()
}

/// The answer to the reports of `sequence`, item by item.
pub fn taken_to_proto(sequence: u64, results: &[Result<(), Rejection>]) -> v1::ReportsTaken {
    let result = |result: &Result<(), Rejection>| v1::ReportResult {
        rejection: result.as_ref().err().map(rejection::to_proto),
    };
    v1::ReportsTaken { sequence, results: results.iter().map(result).collect() }
}
