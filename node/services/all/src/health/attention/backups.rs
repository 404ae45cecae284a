//! Attention items for the off-site backup, and for a restored cluster that has not yet taken over from the original.

use quorate_core::restoration::{Mode, Restoration};
use quorate_services_base::context::Context;
use quorate_services_base::records::Record;
use quorate_services_volumes::volumes::destinations::Destination;
use quorate_services_volumes::volumes::off_site::{self, OffSite};
use quorate_services_volumes::volumes::rows::Volume;

use super::{Condition, Item, SubjectKind};

pub(super) fn items(cx: &Context<'_>) -> Vec<Item> {
    let unreachable = Record::<Destination>::list(cx.state, "").filter_map(|it| {
        Some(Item::new(
            SubjectKind::Backup,
            format!("destination {}", it.key.id),
            Condition::problem("Unreachable", it.data.failure?),
        ))
    });
    let of_restore = Restoration::of(cx.state).and_then(|it| restore_condition(cx, &it));
    let of_off_site = OffSite::of(cx.state)
        .filter(|_| cx.state.mode() == Mode::Active)
        .and_then(|it| it.data.condition(cx.state, cx.wall));
    let others = [
        ("restore", of_restore),
        (off_site::DESTINATION, of_off_site),
    ];
    others
        .into_iter()
        .filter_map(|(name, condition)| Some(Item::new(SubjectKind::Backup, name, condition?)))
        .chain(unreachable)
        .collect()
}

fn restore_condition(cx: &Context<'_>, restoration: &Restoration) -> Option<Condition> {
    match restoration.mode {
        Mode::Drill => None,
        Mode::Standby => Some(Condition::problem(
            "Standby",
            "This cluster was restored, and no agent of the original cluster has connected. It runs no schedules, and sends no alerts and no off-site backups. \
             If the original cluster is gone for good, run: quorate backup take-over",
        )),
        Mode::Active => {
            let volume = Record::<Volume>::list(cx.state, "")
                .find(|it| it.data.shows_original_running(restoration))?;
            Some(Condition::problem(
                "Original running",
                format!(
                    "The cluster from which this cluster was restored still backs up the volume {}. Shut one of the two clusters down. If you keep this one, run: quorate backup take-over --force",
                    volume.id()
                ),
            ))
        }
    }
}

pub(super) fn hints(cx: &Context<'_>) -> Vec<String> {
    let mut hints = Vec::new();
    match Restoration::of(cx.state) {
        Some(it) if it.mode == Mode::Drill => hints.push("This cluster is a restore drill. It only reads destinations, runs no schedules and sends no alerts.".to_owned()),
        Some(it) if it.mode == Mode::Active && it.taken_over_at.is_none() => {
            hints.push("This cluster was restored, and deletes no data of the original cluster. To let old backups expire, run: quorate backup take-over".to_owned());
        }
        _ => {}
    }
    hints.push(off_site::summary(cx));
    hints
}
