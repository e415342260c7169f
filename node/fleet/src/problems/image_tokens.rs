//! Tokens for images that are about to expire. The spares that have them could no longer join.

use super::ProblemGroup;
use crate::FleetView;
use api::v1::Health;
use model::{Timestamp, TokenKind};

const DAY_MS: u64 = 24 * 3_600_000;
/// The time in which an operator can make a new image and reach the spares.
const NOTICE_MS: u64 = 90 * DAY_MS;

impl<'a> FleetView<'a> {
    pub(super) fn of_image_tokens(self) -> Option<ProblemGroup<'a>> {
        let tokens = self.state.tokens.iter().map(|(_, token)| token).filter(|token| {
            token.kind.is_for_image()
                && matches!(&token.kind, TokenKind::Agent { tenant, .. } if tenant == self.tenant)
                && (self.now..=self.now.plus_ms(NOTICE_MS)).contains(&token.expires_at)
        });
        let token = tokens.min_by_key(|token| token.expires_at)?;
        let (id, end) = (&token.meta.name, token.expires_at.0);
        let since = Timestamp(end.saturating_sub(NOTICE_MS)).max(token.meta.created_at);
        Some(ProblemGroup {
            title: format!("The token {id} for images expires soon"),
            text: format!(
                "In {} days, new machines can no longer join with it. Make a new image with `muster host add --for-image`, \
                 put it on your spares, and run `muster token revoke {id}`.",
                end.saturating_sub(self.now.0).div_ceil(DAY_MS)
            ),
            ..ProblemGroup::new("approval/token".to_owned(), Health::Degraded, since)
        })
    }
}
