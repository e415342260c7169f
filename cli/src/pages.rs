//! Lists come in pages.

use crate::failure::Failure;

/// How often a list restarts after its pages expired. Pages expire when the node that holds them
/// fails, for example.
const RELISTS_MAX: u32 = 3;

/// Reads all pages of a list, which show one revision. `page` takes the token of a page (empty for
/// the first) and returns its rows and the next token. Restarts if the pages expired.
pub(crate) async fn all_pages<T>(
    page: impl AsyncFn(String) -> Result<(Vec<T>, String), Failure>,
) -> Result<Vec<T>, Failure> {
    let (mut all, mut token, mut relists) = (Vec::new(), String::new(), 0);
    loop {
        match page(std::mem::take(&mut token)).await {
            Ok((rows, next)) => {
                all.extend(rows);
                if next.is_empty() {
                    return Ok(all);
                }
                token = next;
            }
            Err(gone) if gone.reason == "PAGE_EXPIRED" && relists < RELISTS_MAX => {
                relists += 1;
                all.clear();
            }
            Err(failure) => return Err(failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::exit;
    use serde_json::Value;
    use std::cell::Cell;

    /// Lists three pages, of which the last expires `times` times. Returns the number of requests
    /// too.
    async fn list(times: u32) -> (Result<Vec<Value>, Failure>, u32) {
        let (asked, left) = (Cell::new(0), Cell::new(times));
        let listed = all_pages(async |token: String| {
            asked.set(asked.get() + 1);
            match token.as_str() {
                "" => Ok((vec![0.into()], "1".to_owned())),
                "1" => Ok((vec![1.into()], "2".to_owned())),
                _ if left.get() > 0 => {
                    left.set(left.get() - 1);
                    Err(Failure::of(exit::ERROR, "PAGE_EXPIRED", "gone".into(), "list again"))
                }
                _ => Ok((vec![2.into()], String::new())),
            }
        });
        (listed.await, asked.get())
    }

    #[tokio::test]
    async fn list_restarts_when_its_pages_expire() {
        assert_eq!(list(0).await, (Ok(vec![0.into(), 1.into(), 2.into()]), 3));
        assert_eq!(list(RELISTS_MAX).await, (Ok(vec![0.into(), 1.into(), 2.into()]), 12));
        let (given_up, asked) = list(u32::MAX).await;
        assert_eq!((given_up.unwrap_err().reason.as_str(), asked), ("PAGE_EXPIRED", 12));
    }
}
