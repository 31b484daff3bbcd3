Feature: Parties
  """Maps between FDC3 organizations and contacts, and CDM parties and natural persons."""

Scenario: Organizations to CDM
  Given FDC3 organizations
  @source(type=json, path="data/fdc3/organizations.jsonl", contract=Fdc3Organization) as organizations

  When the LEI becomes the party's identifier
  @step(name=RequireLeiAndName)
    @then "has an LEI": id.LEI is not null
    @then "has a name": name is not null

  @step(name=ToParty)
    @then "is complete": partyId is not null
    @do   partyId = [{identifier: {value: id.LEI}, identifierType: 'LEI'}],
          name = {value: name}
    @do   keep partyId, name

  Then CDM parties are written, and invalid messages are quarantined
  @sink(cdm_parties, type=json, path="out/cdm/parties.jsonl", contract=CdmParty)
  @sink(type=json, path="out/quarantine/fdc3_organizations.jsonl", on=invalid)

  @golden(input="data/fdc3/organizations.jsonl", output="golden/cdm_parties.jsonl")

Scenario: Parties to FDC3
  Given CDM parties
  @source(type=json, path="data/cdm/parties.jsonl", contract=CdmParty) as parties

  When the LEI is selected from the party's identifiers
  @step(name=ToOrganization)
    @then "has an LEI": id is not null and id.LEI is not null
    @then "has a name": name is not null
    @do   type = 'fdc3.organization',
          id = {LEI: list_filter(partyId, lambda i: i['identifierType'] = 'LEI')[1]['identifier']['value']},
          name = name.value
    @do   keep type, id, name

  Then FDC3 organizations are written, and invalid messages are quarantined
  @sink(fdc3_organizations, type=json, path="out/fdc3/organizations.jsonl", contract=Fdc3OrganizationOut)
  @sink(type=json, path="out/quarantine/cdm_parties.jsonl", on=invalid)

  @golden(input="data/cdm/parties.jsonl", output="golden/fdc3_organizations.jsonl")

Scenario: Contacts to CDM
  Given FDC3 contacts
  @source(type=json, path="data/fdc3/contacts.jsonl", contract=Fdc3Contact) as contacts

  When they have a full name and an email address
  @step(name=RequireNameAndEmail)
    @then "has a first name and a surname": name is not null and regexp_like(name, '\S\s+\S')
    @then "has an email address":           id.email is not null
    @release(name, because="reveals only whether a message is valid", by="@privacy")

  And the name is split at its first space
  @step(name=ToPerson)
    @then "is complete": firstName is not null and surname is not null and contactInformation is not null
    @do   name = trim(regexp_replace(name, '\s+', ' ', 'g'))
    @do   firstName = split_part(name, ' ', 1),
          surname = regexp_replace(name, '^\S+ ', ''),
          contactInformation = {email: [id.email]}
    @do   keep firstName, surname, contactInformation

  Then CDM persons are written, and invalid messages are quarantined with their personal data masked
  @sink(cdm_persons, type=json, path="out/cdm/persons.jsonl", contract=CdmNaturalPersonOut)
  @sink(type=json, path="out/quarantine/fdc3_contacts.jsonl", on=invalid)

  Examples: a surname can have several words
    Given contacts
      | type         | id                             | name           |
      | fdc3.contact | {"email": "joost@example.com"} | Joost van Dijk |
      | fdc3.contact | {"email": "desk@example.com"}  | Helpdesk       |
    become
    Then cdm_persons
      | firstName | surname  | contactInformation               |
      | Joost     | van Dijk | {"email": ["joost@example.com"]} |
    Then invalid
      | titles                         |
      | has a first name and a surname |

  Examples: extra whitespace is not part of a name
    Given contacts
      | type         | id                           | name              |
      | fdc3.contact | {"email": "ann@example.com"} | " Ann  van  Lee " |
    become
    Then cdm_persons
      | firstName | surname |
      | Ann       | van Lee |

Scenario: Persons to FDC3
  Given CDM natural persons
  @source(type=json, path="data/cdm/persons.jsonl", contract=CdmNaturalPerson) as persons
  @release(personId, because="reveals only whether a message is valid", by="@privacy")
  @release(middleName, because="reveals only whether a message is valid", by="@privacy")
  @release(initial, because="reveals only whether a message is valid", by="@privacy")

  When they have an email address
  @step(name=RequireEmail)
    @then "has an email address": contactInformation.email[1] is not null
    @release(contactInformation, because="reveals only whether a message is valid", by="@privacy")

  And the first one becomes the contact's identifier
  @step(name=ToContact)
    @then "has a first name and a surname": name is not null
    @do   type = 'fdc3.contact',
          id = {email: contactInformation.email[1]},
          name = firstName || ' ' || surname
    @do   keep type, id, name

  Then FDC3 contacts are written, and invalid messages are quarantined with their personal data masked
  @sink(fdc3_contacts, type=json, path="out/fdc3/contacts.jsonl", contract=Fdc3ContactOut)
  @sink(type=json, path="out/quarantine/cdm_persons.jsonl", on=invalid)

  Examples: the CDM conditions are enforced
    Given persons
      | firstName | middleName | initial | surname | contactInformation              |
      | Mira      | ["Jo"]     | null    | Okafor  | {"email": ["mira@example.com"]} |
      | Mira      | ["Jo"]     | ["J"]   | Okafor  | {"email": ["mira@example.com"]} |
      | null      | null       | null    | Okafor  | {"email": ["mira@example.com"]} |
    become
    Then fdc3_contacts
      | id                            | name        |
      | {"email": "mira@example.com"} | Mira Okafor |
    Then invalid
      | titles                            |
      | NaturalPerson.NaturalPersonChoice |
      | NaturalPerson.NameOrIdChoice      |
