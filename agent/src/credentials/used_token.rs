//! Removes the join token from the service's variables once it has no further use, because a thief could join with it.

use std::{fs, io, path::Path, time::Duration};

use storage::Replacement;

use crate::{config::AgentConfig, host_files::load};

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Waits until control has accepted this machine, and then removes the line with this token from a file of variables.
pub async fn forget_when_used(file: &Path, config: &AgentConfig, token: &str) {
    let Ok(parsed) = token.trim().parse::<identity::JoinToken>() else { return };
    if !fs::read_to_string(file).is_ok_and(|text| text.contains(token.trim())) {
        return;
    }
    let used = || load::<Vec<String>>(&config.tokens_path()).unwrap_or_default();
    while !used().iter().any(|id| id == parsed.id()) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    if let Err(error) = remove_line(file, token.trim()) {
        tracing::warn!(%error, "could not remove the used join token from {}", file.display());
    }
}

fn remove_line(file: &Path, token: &str) -> io::Result<()> {
    let file = fs::canonicalize(file)?;
    let text = fs::read_to_string(&file)?;
    let kept: String = text.split_inclusive('\n').filter(|line| !line.contains(token)).collect();
    if kept == text {
        return Ok(());
    }
    Replacement::new(&file, 0o600)?.with(kept)?.commit()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_used_token_leaves_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "MUSTER_SERVER=a:1\nMUSTER_TOKEN=\"MSTnew\"\nNO_PROXY=b";
        fs::write(file.path(), text).unwrap();
        remove_line(file.path(), "MSTold").unwrap();
        assert_eq!(fs::read_to_string(file.path()).unwrap(), text);
        remove_line(file.path(), "MSTnew").unwrap();
        assert_eq!(fs::read_to_string(file.path()).unwrap(), "MUSTER_SERVER=a:1\nNO_PROXY=b");
    }
}
