//! Who is responsible for a contract.

family! {
    'O' "Ownership", group: Governance, scope: Compatibility;

    /// The data is the same, and nothing breaks. Both the old and the new owner should see the pull
    /// request: from now on, questions, incidents and approvals go to the new one.
    O001 "owner-changed": Compatible, Compatible, "`@owner` or its contact changed",
        bump: Patch,
        other_tools: "datacontract-cli: INFO.";
}
