//! Limits and reservations.

use super::*;

#[test]
fn only_reservations_are_reserved() {
    for (keys, expected) in [
        ("init: true", Value::Null),
        ("mem_limit: 0, mem_reservation: 0", Value::Null),
        ("cpus: 64", json!({ "cpu": "0m" })),
        ("mem_limit: 1g, mem_reservation: 128m", json!({ "memory": "128MiB" })),
        (
            "deploy: {resources: {reservations: {cpus: '0.0001', memory: 1000}}}",
            json!({ "cpu": "1m", "memory": "1000B" }),
        ),
    ] {
        let translation = Files::web(keys).translation();
        assert_eq!(application(&translation, "web")["reservations"], expected, "{keys}");
        assert_eq!(warnings(&translation), "", "{keys}");
    }
}

#[test]
fn reservation_above_its_limit_is_lowered_with_a_warning() {
    let keys = "cpus: 0.5, deploy: {resources: {reservations: {cpus: 2}}}";
    let translation = Files::web(keys).translation();
    assert_eq!(application(&translation, "web")["reservations"], json!({ "cpu": "500m" }));
    assert!(warnings(&translation).contains("reservations.cpus is above the limit"));
}
