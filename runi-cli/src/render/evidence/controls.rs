//! Maps the controls of each compliance framework to evidence tables. The titles are summaries, not
//! the official wording.

use clap::ValueEnum;
use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ComplianceFramework {
    /// SOC 2, Trust Services Criteria of 2017
    Soc2,
    /// ISO/IEC 27001:2022, Annex A
    Iso27001,
    /// HIPAA Security Rule, 45 CFR 164
    Hipaa,
    /// Regulation (EU) 2016/679
    Gdpr,
}

#[derive(Debug, Serialize)]
pub(crate) struct ComplianceControl {
    pub id: &'static str,
    pub title: &'static str,
    /// The topics of its exhibits.
    pub topics: &'static [&'static str],
    /// What the control requires but Runi cannot observe.
    pub unseen: &'static str,
}

const fn control(
    id: &'static str,
    title: &'static str,
    topics: &'static [&'static str],
    unseen: &'static str,
) -> ComplianceControl {
    ComplianceControl {
        id,
        title,
        topics,
        unseen,
    }
}

const ACCESS: &[&str] = &["accounts", "roles", "denials"];
const CHANGES: &[&str] = &["rules", "approvals", "releases", "tests"];
const LOGS: &[&str] = &["audit", "approvals", "denials"];

const OTHER_ACCESS: &str = "who can reach the nodes, buckets and databases without Runi";
const REVIEWS: &str = "who approved each user's access, and whether it is reviewed";
const READERS: &str = "whether the records are reviewed and acted on";
const OTHER_CHANGES: &str = "why a change was made, and changes to nodes and to Runi itself";
const OTHER_ERRORS: &str = "errors that no contract or check describes";

const SOC2: &[ComplianceControl] = &[
    control(
        "CC6.1",
        "Logical access is restricted",
        ACCESS,
        OTHER_ACCESS,
    ),
    control(
        "CC6.2",
        "Users are registered and removed",
        &["accounts", "audit"],
        REVIEWS,
    ),
    control(
        "CC6.3",
        "Access follows roles, and duties are separated",
        &["roles", "rules", "approvals"],
        REVIEWS,
    ),
    control(
        "CC7.2",
        "The system is monitored for anomalies",
        LOGS,
        READERS,
    ),
    control(
        "CC8.1",
        "Changes are authorized, tested and approved",
        CHANGES,
        OTHER_CHANGES,
    ),
    control(
        "PI1.3",
        "Processing gives the specified results",
        &["tests", "quality"],
        OTHER_ERRORS,
    ),
];

const ISO27001: &[ComplianceControl] = &[
    control(
        "A.5.3",
        "Duties are segregated",
        &["roles", "rules", "approvals"],
        "whether one person has several accounts",
    ),
    control("A.5.15", "Access is controlled", ACCESS, OTHER_ACCESS),
    control(
        "A.5.18",
        "Access rights are given, reviewed and removed",
        &["accounts", "roles", "audit"],
        REVIEWS,
    ),
    control(
        "A.8.2",
        "Privileged access is restricted",
        &["accounts", "audit"],
        "who is root on a server, or has a backup",
    ),
    control("A.8.15", "Activities are logged", LOGS, READERS),
    control(
        "A.8.29",
        "Software is tested before it is accepted",
        &["tests", "quality"],
        "whether the tests cover security requirements",
    ),
    control("A.8.32", "Changes are managed", CHANGES, OTHER_CHANGES),
];

const HIPAA: &[ComplianceControl] = &[
    control(
        "164.308(a)(1)(ii)(D)",
        "The activity of the system is reviewed",
        LOGS,
        READERS,
    ),
    control(
        "164.308(a)(4)",
        "Access to information is managed",
        &["accounts", "roles", "audit"],
        REVIEWS,
    ),
    control(
        "164.312(a)(1)",
        "Access is controlled",
        ACCESS,
        OTHER_ACCESS,
    ),
    control(
        "164.312(b)",
        "Activity is recorded",
        LOGS,
        "who reads the outputs of scenarios",
    ),
    control(
        "164.312(c)(1)",
        "Data is protected from improper changes",
        &["rules", "approvals", "releases", "tests", "quality"],
        OTHER_ACCESS,
    ),
];

const GDPR: &[ComplianceControl] = &[
    control(
        "Art. 5(1)(d)",
        "Personal data is accurate",
        &["quality", "replays"],
        OTHER_ERRORS,
    ),
    control(
        "Art. 5(2)",
        "The controller can account for the processing",
        &["rules", "approvals", "releases", "audit"],
        "its legal basis",
    ),
    control(
        "Art. 17",
        "Personal data is erased on request",
        &["erasures"],
        "the requests themselves, and copies in sources, backups and other systems",
    ),
    control(
        "Art. 25",
        "Data is protected by design",
        &["personal-data", "tests"],
        "whether the purpose needs each field",
    ),
    control(
        "Art. 30",
        "Processing activities are recorded",
        &["personal-data"],
        "processing outside of this cluster",
    ),
    control(
        "Art. 32",
        "Processing is secure",
        &["accounts", "roles", "denials", "personal-data"],
        OTHER_ACCESS,
    ),
];

impl ComplianceFramework {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Soc2 => "SOC 2",
            Self::Iso27001 => "ISO/IEC 27001:2022",
            Self::Hipaa => "the HIPAA Security Rule",
            Self::Gdpr => "the GDPR",
        }
    }

    pub(super) fn controls(self) -> &'static [ComplianceControl] {
        match self {
            Self::Soc2 => SOC2,
            Self::Iso27001 => ISO27001,
            Self::Hipaa => HIPAA,
            Self::Gdpr => GDPR,
        }
    }

    /// Whether one of its controls has the exhibit with this topic.
    pub(crate) fn needs(self, topic: &str) -> bool {
        self.controls()
            .iter()
            .any(|control| control.topics.contains(&topic))
    }
}
