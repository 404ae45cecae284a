//! The image registry.

responses! {
    /// The response of DescribeImageStore and ConfigureRegistry.
    pub struct ImageStore {
        /// The name in Amazon's form.
        pub registry: String,
        pub host: Option<String>,
        pub aliases: Vec<String>,
        pub blob_count: usize,
        pub bytes: u64,
        pub quota_bytes: u64,
        pub blobs_in_bucket: usize,
        pub blobs_short_of_copies: usize,
        pub blobs_missing: usize,
        pub not_applied: Vec<String>,
    }

    /// The response of CollectLayers.
    pub struct CollectedLayers {
        pub layer_count: usize,
    }

    /// The response of ListRepositorySummaries.
    pub struct RepositoryList {
        pub repositories: Vec<RepositorySummary>,
        pub next_token: Option<String>,
    }

    pub struct RepositorySummary {
        pub name: String,
        pub uri: String,
        pub image_count: usize,
        pub tag_mutability: String,
        pub has_lifecycle_policy: bool,
        pub not_applied: Vec<String>,
    }

    /// The response of ListImageSummaries.
    pub struct ImageList {
        pub images: Vec<ImageSummary>,
        pub next_token: Option<String>,
    }

    pub struct ImageSummary {
        pub repository: String,
        pub digest: String,
        pub tags: Vec<String>,
        pub bytes: u64,
        pub pushed_at: f64,
        /// AVAILABLE, or MISSING if no node has one of its blobs.
        pub status: String,
        pub used_by: Vec<String>,
    }
}
