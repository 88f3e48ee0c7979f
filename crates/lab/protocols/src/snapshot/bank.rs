//! The application whose snapshots are taken: each node has an account, and pays others by messages.
//!
//! Money is neither made nor destroyed, so a wrong snapshot shows in its sum.

use std::fmt;

use quorate_core::NodeId;

/// What each account has at the start.
pub const OPENING_BALANCE: i64 = 100;

/// Money on its way from one account to another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Payment {
    /// Its name. Clients give each payment another one.
    pub number: u32,
    /// The payer.
    pub from: NodeId,
    /// The payee.
    pub to: NodeId,
    /// How much.
    pub amount: u32,
}

impl fmt::Debug for Payment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "payment {} (${})", self.number, self.amount)
    }
}

/// One event of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Booking {
    /// The payment has left.
    Sent(Payment),
    /// The payment has arrived.
    Received(Payment),
}

/// The state of the application at one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Account {
    /// All of its events, oldest first.
    pub bookings: Vec<Booking>,
}

impl Account {
    /// How much it has.
    pub fn balance(&self) -> i64 {
        let change = |booking: &Booking| match booking {
            Booking::Sent(payment) => -i64::from(payment.amount),
            Booking::Received(payment) => i64::from(payment.amount),
        };
        OPENING_BALANCE + self.bookings.iter().map(change).sum::<i64>()
    }

    /// The payments that have left it, oldest first.
    pub fn sent(&self) -> impl Iterator<Item = Payment> {
        self.bookings.iter().filter_map(|booking| match booking {
            Booking::Sent(payment) => Some(*payment),
            Booking::Received(_) => None,
        })
    }

    /// The payments that have arrived, oldest first.
    pub fn received(&self) -> impl Iterator<Item = Payment> {
        self.bookings.iter().filter_map(|booking| match booking {
            Booking::Received(payment) => Some(*payment),
            Booking::Sent(_) => None,
        })
    }

    /// Whether the payment has left it.
    pub fn has_sent(&self, payment: Payment) -> bool {
        self.bookings.contains(&Booking::Sent(payment))
    }
}
