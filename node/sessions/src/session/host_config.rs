//! Fills the order for a host configuration, and holds back the work of a new host until it is configured.

use super::Session;
use api::v1;
use model::{ConfigOrder, ConfigPart, Name, SealedValue, State};
use node_core::{NodeContext, rows::HostKey};

/// The order has to fit into one message, although its texts may name a large secret many times.
const FILLED_BYTES_MAX: usize = 1 << 20;

enum Piece {
    Text(String),
    Secret { name: Name, key: String, value: SealedValue },
}

/// An order whose secrets are still encrypted, so that a read of the state stays short.
pub(super) struct SealedConfig {
    order: ConfigOrder,
    /// The pieces of each setting, and then of each file. The error names what the host lacks.
    texts: Result<Vec<Vec<Piece>>, String>,
}

impl SealedConfig {
    /// `None` unless the host is being configured.
    pub(super) fn read(state: &State, (tenant, host): &HostKey) -> Option<Self> {
        let row = state.host(tenant, host)?;
        let order = state.config_order(tenant, row)?;
        let piece = |part: ConfigPart| match part {
            ConfigPart::Text(text) => Ok(Piece::Text(text)),
            ConfigPart::Secret { name, key } => {
                match state.secret(tenant, &name).and_then(|secret| secret.values.get(&key)) {
                    Some(value) => Ok(Piece::Secret { name, key, value: value.clone() }),
                    None => Err(format!("secret {name} has no key {key}")),
                }
            }
        };
        let pieces = |text: &String| -> Result<Vec<Piece>, String> {
            state.config_parts(tenant, row, text)?.into_iter().map(piece).collect()
        };
        let files = order.content.files.values().map(|file| &file.text);
        let texts = order.content.settings.values().chain(files).map(pieces).collect();
        Some(Self { order, texts })
    }

    /// The message, which has the values of the secrets.
    pub(super) fn open(self, context: &NodeContext, tenant: &Name) -> v1::HostConfigOrder {
        let (name, stamp) = (self.order.name.to_string(), self.order.stamp.clone());
        let filled = self.fill(context, tenant);
        let filled =
            filled.unwrap_or_else(|error| v1::HostConfigOrder { error, ..Default::default() });
        v1::HostConfigOrder { name, stamp, ..filled }
    }

    fn fill(self, context: &NodeContext, tenant: &Name) -> Result<v1::HostConfigOrder, String> {
        let (content, texts) = (self.order.content, self.texts?);
        let (settings, files) = texts.split_at(content.settings.len());
        let mut order = v1::HostConfigOrder {
            allow: content.allow.into_iter().collect(),
            reload: content.reload,
            reboot: content.reboot,
            has_secrets: texts.iter().any(|pieces| has_secret(pieces)),
            ..Default::default()
        };
        let mut room = FILLED_BYTES_MAX;
        for (key, pieces) in content.settings.into_keys().zip(settings) {
            let value = String::from_utf8(join(context, tenant, pieces, &mut room)?)
                .map_err(|_| format!("a secret in the setting {key} is not text"))?;
            order.settings.insert(key, value);
        }
        for ((path, file), pieces) in content.files.into_iter().zip(files) {
            order.files.push(v1::HostFileOrder {
                path,
                content: join(context, tenant, pieces, &mut room)?.into(),
                mode: file.mode.unwrap_or(if has_secret(pieces) { 0o600 } else { 0o644 }),
                owner: file.owner,
            });
        }
        Ok(order)
    }
}

fn has_secret(pieces: &[Piece]) -> bool {
    pieces.iter().any(|piece| matches!(piece, Piece::Secret { .. }))
}

/// Fills one text, and takes its size from `room`.
fn join(
    context: &NodeContext,
    tenant: &Name,
    pieces: &[Piece],
    room: &mut usize,
) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Text(text) => bytes.extend_from_slice(text.as_bytes()),
            Piece::Secret { name, key, value } => {
                let plain = context.open((tenant, name, key), value).ok_or_else(|| {
                    format!("secret {name} cannot be decrypted: set its key {key} again")
                })?;
                bytes.extend_from_slice(plain.expose());
            }
        }
        if bytes.len() > *room {
            return Err("with its secrets, the configuration has more than 1 MiB".to_owned());
        }
    }
    *room -= bytes.len();
    Ok(bytes)
}

impl Session {
    /// Whether the host gets no work yet. It reports the end of being new only after its first order, which a
    /// configuration that comes in between must not take back.
    pub(super) fn awaits_config(&self, state: &State) -> bool {
        let (tenant, host) = &self.host;
        self.sent.is_empty()
            && self.tasks_sent.is_empty()
            && self.restores.sent.is_empty()
            && self.moves.sent.is_empty()
            && state
                .host(tenant, host)
                .is_some_and(|row| state.awaited_config(tenant, row).is_some())
    }
}
