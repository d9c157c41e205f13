//! A release needs both levels of CI.

use crate::process;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Holds the last commit that has passed `.ci/run --full`.
const RECORD: &str = "ci/last-full-run.txt";

/// Fails if anything but the record itself has changed since that commit.
pub(super) fn check(checkout: &Path) -> Result<()> {
    let commit =
        fs::read_to_string(checkout.join(RECORD)).with_context(|| format!("cannot read {RECORD}"))?;
    let mut git = Command::new("git");
    git.current_dir(checkout).args(["diff", "--name-only", commit.trim(), "HEAD", "--"]);
    let changed = process::stdout(git.arg(format!(":(exclude){RECORD}")))?;
    ensure!(
        changed.is_empty(),
        "run `.ci/run --full` first: these files have changed since the commit in {RECORD}:\n{}",
        changed.trim_end()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{RECORD, check};
    use crate::process;
    use std::fs;
    use std::process::Command;

    #[test]
    fn only_the_record_may_change_after_the_run() {
        let checkout = std::env::temp_dir().join(format!("cluster-topk-full-run-{}", std::process::id()));
        fs::create_dir_all(checkout.join("ci")).unwrap();
        let git = |words: &str| {
            process::stdout(Command::new("git").current_dir(&checkout).args(words.split(' '))).unwrap()
        };
        let commit = |file: &str, text: &str| {
            fs::write(checkout.join(file), text).unwrap();
            git("add --all");
            git(
                "-c user.name=test -c user.email=test -c commit.gpgsign=false commit --no-verify --message next",
            );
            check(&checkout).map_err(|error| error.to_string())
        };
        git("init");
        let without_record = commit("file", "tested");
        let recorded = commit(RECORD, &git("rev-parse HEAD"));
        let changed = commit("file", "untested");
        let unknown_commit = commit(RECORD, &"1".repeat(40));
        fs::remove_dir_all(&checkout).unwrap();
        assert_eq!(recorded, Ok(()));
        assert!(changed.unwrap_err().ends_with(":\nfile"));
        assert!(without_record.is_err() && unknown_commit.is_err());
    }
}
