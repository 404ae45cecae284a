//! The recipients of notifications, and the status of their deliveries.

responses! {
    pub struct Alerts {
        pub recipients: Vec<Recipient>,
        pub smtp: Option<String>,
        pub from: Option<String>,
        pub public_url: String,
        pub allowed_addresses: Vec<String>,
    }

    pub struct Recipient {
        pub id: String,
        /// `alerts`, `heartbeat`, or `topic` and its name.
        pub receives: String,
        /// An e-mail address, or a URL without its path, which may be secret.
        pub endpoint: String,
        pub status: String,
        pub detail: String,
        pub waiting: usize,
        pub delivered: u64,
        pub failed_attempts: u64,
        pub dropped: u64,
    }
}
