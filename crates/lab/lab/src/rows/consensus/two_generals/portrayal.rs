//! The two generals in plain sentences, and as they are drawn.

use quorate_core::{Input, Protocol};
use quorate_protocols::consensus::two_generals::{Dawn, Deed, General, Messenger};
use quorate_sim::Describe;
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal, detail};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<General> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<General> {
    Describe {
        request: |()| "propose to attack at dawn".into(),
        response: |()| "done".into(),
        ..printed()
    }
}

fn draw(general: &General) -> Vec<Fact> {
    let role = match general.deed() {
        None => "waits for dawn",
        Some(Deed::Attacks) => "attacks",
        Some(Deed::Stays) => "stays",
    };
    let view = general.view();
    let heard = detail(&view, "heard").unwrap_or_default();
    vec![Fact::role(role), Fact::value("messengers", heard)]
}

fn tell(moved: &Moved<'_, General>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { .. } => format!("{me} sends the first messenger: let us attack at dawn."),
        Input::Deliver { .. } if moved.before.deed().is_some() => {
            format!("A messenger reaches {me} after dawn, too late.")
        }
        Input::Deliver { message: Messenger(number), .. } if moved.sent_to.is_empty() => {
            format!(
                "Messenger {number} reaches {me}. By the plan he is the last, so nobody confirms that he came."
            )
        }
        Input::Deliver { message: Messenger(number), .. } => {
            format!("Messenger {number} reaches {me}, which sends another to say so.")
        }
        Input::Fire(Dawn) => match moved.after.deed()? {
            Deed::Attacks => format!("Dawn. All messengers for {me} have come, so it attacks."),
            Deed::Stays => format!("Dawn. A messenger for {me} has not come, so it stays."),
        },
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}
