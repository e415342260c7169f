//! The guard of `Secrets.Set`.

use super::start;
use api::{
    status::ClientError,
    v1::{self, secrets_client::SecretsClient},
};
use node_core::testing::operator;

#[tokio::test]
async fn guarded_value_replaces_only_the_secret_that_its_caller_has_seen() {
    let node = start().await;
    let mut secrets = SecretsClient::new(node.client(Some(operator("ann"))));
    let set = |value: &str, if_revision: Option<u64>| v1::SetSecretRequest {
        resource: "tenants/acme/secrets/db".to_owned(),
        values: [("password".to_owned(), value.to_owned().into())].into(),
        if_revision,
        ..Default::default()
    };
    let missing = secrets.set(set("first", Some(1))).await.unwrap_err();
    assert!(missing.message().contains("was deleted"), "{missing}");
    let first = secrets.set(set("first", Some(0))).await.unwrap().into_inner().revision;
    let repeated = secrets.set(set("first", Some(0))).await.unwrap().into_inner();
    assert!(!repeated.changed);
    let second = secrets.set(set("second", Some(first))).await.unwrap().into_inner();
    assert!(second.changed);
    for seen in [0, first] {
        let late = secrets.set(set("third", Some(seen))).await.unwrap_err();
        assert_eq!(ClientError::from(late).reason, "CONFLICT");
    }
    assert!(!secrets.set(set("second", None)).await.unwrap().into_inner().changed);
}
