//! The domains of a host's agent. The members know only `consul`, so the agent translates each question and answer.

use hickory_proto::rr::rdata::{CNAME, PTR};
use hickory_proto::rr::{Name, RData};

use crate::name;
use crate::records::Answer;

/// A domain under which an agent serves the registry's names. The default is the members' own.
#[derive(Debug, PartialEq, Eq)]
pub struct Domain(Name);

impl Default for Domain {
    fn default() -> Self {
        Domain(name::in_domain(&[]))
    }
}

impl Domain {
    /// None if the text is no host name.
    pub fn parse(text: &str) -> Option<Self> {
        name::of_host(text).map(Domain)
    }

    /// The number of its labels, if a name is in it.
    pub(crate) fn depth_in(&self, name: &Name) -> Option<usize> {
        self.0.zone_of(name).then_some(self.0.iter().len())
    }

    /// Moves a name of this domain to another. Any other name stays, and so does one that would be too long.
    pub(crate) fn move_name(&self, name: &mut Name, to: &Domain) {
        let Some(depth) = self.depth_in(name).filter(|_| self != to) else { return };
        let labels = name.iter().take(name.iter().len() - depth).chain(to.0.iter());
        if let Ok(moved) = Name::from_labels(labels) {
            *name = moved;
        }
    }

    /// The same for all names of an answer.
    pub(crate) fn move_answer(&self, answer: &mut Answer, to: &Domain) {
        let Answer { records, authority, additional, .. } = answer;
        for record in records.iter_mut().chain(authority).chain(additional) {
            self.move_name(&mut record.name, to);
            match &mut record.data {
                RData::CNAME(CNAME(name)) | RData::PTR(PTR(name)) => self.move_name(name, to),
                RData::SRV(location) => self.move_name(&mut location.target, to),
                RData::SOA(start) => {
                    self.move_name(&mut start.mname, to);
                    self.move_name(&mut start.rname, to);
                }
                _ => {}
            }
        }
    }
}
