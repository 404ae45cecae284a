//! `quorate recover`: forces a one-node cluster from a surviving disk. Without --confirm it only reports what would be kept and lost.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_raft::{Member, OfflineStore};
use quorate_server::backups::disaster::{
    Inspection, RecoverError, Recovered, inspect_node, recover,
};

use crate::failure::{Exit, Failure};
use crate::render::print;

#[derive(Args, Debug)]
pub(crate) struct RecoverArgs {
    /// Data directory of the surviving node. The node must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Perform the recovery. This cannot be undone: the other nodes can never rejoin with their old data
    #[arg(long)]
    confirm: bool,
}

pub(crate) async fn run(args: &RecoverArgs) -> Result<(), Failure> {
    let outlook = inspect_node(&args.data_dir).await?;
    print(&report(&outlook))?;
    outlook.check()?;
    let data_dir = args.data_dir.display();
    if !args.confirm {
        return print(&format!(
            "Nothing was changed. If the disks of other nodes survive, run this command on each of them first. Recover from the disk with the highest term, and among those the highest entry.\nnext, irreversibly: quorate recover --data-dir {data_dir} --confirm\n"
        ));
    }
    let recovered = recover(&args.data_dir, &outlook)?;
    print(&done(&args.data_dir, &outlook.survivor, &recovered))
}

/// Describes the cluster's members, the log on this disk, and the entries that may be lost.
fn report(outlook: &Inspection) -> String {
    let (survivor, mut out) = (&outlook.survivor, String::new());
    let holds = &survivor.holds;
    let mut line = |text: String| writeln!(out, "{text}").expect("writing to a String cannot fail");
    line(format!("Cluster {}", survivor.cluster_id));
    for member in &holds.members {
        line(format!("  {member}: {}", standing(outlook, member)));
    }
    let at = i64::try_from(holds.state.now().0).ok();
    let at = at.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let at = at.map_or_else(String::new, |at| format!(", made at {at}"));
    line(format!(
        "This disk holds entries up to {} of term {}{at}.",
        holds.last, holds.term
    ));
    let open = holds.last.saturating_sub(holds.committed);
    if open > 0 {
        line(format!(
            "Entries up to {} are known to be committed; the {open} after that are kept as well.",
            holds.committed
        ));
    }
    let most = holds.witnessed.iter().max_by_key(|(_, held)| **held);
    match most {
        Some((node, held)) if *held > holds.last => line(format!(
            "Lost: entries {} to {held}, which node {node} had, and what came after them.",
            holds.last + 1
        )),
        _ => line(
            "Lost: any last changes that did not reach this node. This node knows of no such changes."
                .to_owned(),
        ),
    }
    out
}

fn standing(outlook: &Inspection, member: &Member) -> String {
    let holds = &outlook.survivor.holds;
    let learns = if holds.voters.contains(&member.node) {
        ""
    } else {
        ", without a vote"
    };
    if member.node == outlook.survivor.node.node {
        return format!("this disk{learns}");
    }
    let answers = if outlook.answering.contains(member) {
        "something answers there"
    } else {
        "does not answer"
    };
    format!("{answers}{learns}")
}

fn done(data_dir: &Path, survivor: &OfflineStore, recovered: &Recovered) -> String {
    let kept = recovered.kept.display();
    format!(
        "Node {} IS ALONE NOW, in the new cluster {}.\nThe other nodes do not belong to it: never start them on their old disks. The old files of this one are in {kept}; remove them once the cluster works.\nnext: start the node as before, on {}. Agents reconnect, and their tasks keep running. Then let other machines join, with empty data directories.\nTo let the old cluster's volume backups expire, run: quorate backup take-over\n",
        survivor.node.node,
        recovered.cluster_id,
        data_dir.display()
    )
}

impl From<RecoverError> for Failure {
    fn from(error: RecoverError) -> Self {
        let exit = match &error {
            RecoverError::Majority { .. } | RecoverError::Alone => Exit::Usage,
            RecoverError::Exchange { .. } => Exit::DataDir,
            RecoverError::Survey(survey) if survey.is_in_use() => {
                let failure = Self::new(Exit::DataDir, "the node is running").because(error);
                return failure.next("stop the node, then run the command again");
            }
            RecoverError::Survey(_) | RecoverError::Write(_) => Exit::Failed,
        };
        Self::new(exit, "nothing was changed").because(error)
    }
}
