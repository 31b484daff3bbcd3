Feature: Instruments
  """Maps between FDC3 instruments and CDM securities."""

Scenario: Instruments to CDM
  Given FDC3 instruments and the security master
  @source(type=json, path="data/fdc3/instruments.jsonl", contract=Fdc3Instrument) as instruments
  @source(type=csv, path="data/security_master.csv", contract=SecurityMaster) as master

  When the instrument type is looked up by ISIN
  @step(name=LookUp)
    @then "is in the security master":      instrument_type is not null
    @then "has a MIC if it names a market": mic is not null or market_name is null
    @do   select i.id, i.name, m.instrument_type,
                 coalesce(i.market.MIC, case when i.market.name is null then m.primary_mic end) as mic,
                 i.market.name as market_name
          from instruments i left join master m on i.id.ISIN = m.isin

  And each identifier becomes an AssetIdentifier
  @step(name=ToSecurity)
    @then "is complete": identifier is not null and exchange is not null
    @do   identifier = list_filter([
            {identifier: {value: id.ISIN}, identifierType: 'ISIN'},
            {identifier: {value: id.CUSIP}, identifierType: 'CUSIP'},
            {identifier: {value: id.SEDOL}, identifierType: 'SEDOL'},
            {identifier: {value: id.FIGI}, identifierType: 'FIGI'},
            {identifier: {value: id.RIC}, identifierType: 'RIC'},
            {identifier: {value: id.BBG}, identifierType: 'BBGTICKER'},
            {identifier: {value: id.ticker}, identifierType: 'ExchangeCode'},
            {identifier: {value: name}, identifierType: 'Name'}
          ], lambda i: i['identifier']['value'] is not null),
          instrumentType = instrument_type,
          isExchangeListed = true,
          exchange = {
            name: {value: coalesce(market_name, mic)},
            entityIdentifier: [{identifier: {value: mic}, identifierType: 'MIC'}]
          }
    @do   keep identifier, instrumentType, isExchangeListed, exchange

  Then CDM securities are written, and invalid messages are quarantined
  @sink(cdm_securities, type=json, path="out/cdm/securities.jsonl", contract=CdmSecurityOut)
  @sink(type=json, path="out/quarantine/fdc3_instruments.jsonl", on=invalid)

  @golden(input="data/fdc3/instruments.jsonl", output="golden/cdm_securities.jsonl")

  Examples: the security master supplies the type and the default market
    Given instruments
      | type            | id                       |
      | fdc3.instrument | {"ISIN": "ZZ0000000016"} |
      | fdc3.instrument | {"ticker": "ALDR"}       |
      | fdc3.instrument | {}                       |
    Given master
      | isin         | instrument_type | primary_mic |
      | ZZ0000000016 | Fund            | XDMO        |
    become
    Then cdm_securities
      | instrumentType | exchange                                                                                                      |
      | Fund           | {"name": {"value": "XDMO"}, "entityIdentifier": [{"identifier": {"value": "XDMO"}, "identifierType": "MIC"}]} |
    Then invalid
      | titles                    |
      | has an identifier         |
      | is in the security master |

  Examples: a named market does not get the MIC of the default market
    Given instruments
      | type            | id                       | market                            |
      | fdc3.instrument | {"ISIN": "ZZ0000000016"} | {"name": "London Stock Exchange"} |
      | fdc3.instrument | {"ISIN": "ZZ0000000016"} | {"name": "LSE", "MIC": "XLON"}    |
    Given master
      | isin         | instrument_type | primary_mic |
      | ZZ0000000016 | Fund            | XDMO        |
    become
    Then cdm_securities
      | exchange                                                                                                     |
      | {"name": {"value": "LSE"}, "entityIdentifier": [{"identifier": {"value": "XLON"}, "identifierType": "MIC"}]} |
    Then invalid
      | titles                         |
      | has a MIC if it names a market |

Scenario: Securities to FDC3
  Given CDM securities
  @source(type=json, path="data/cdm/securities.jsonl", contract=CdmSecurity) as securities

  When the first identifier of each type is selected
  @step(name=SelectIdentifiers)
    @then "has an identifier that FDC3 defines": ids is not null and cardinality(ids) > 0
    @do   ids = list_filter([
            {key: 'ISIN', value: list_filter(identifier, lambda i: i['identifierType'] = 'ISIN')[1]['identifier']['value']},
            {key: 'CUSIP', value: list_filter(identifier, lambda i: i['identifierType'] = 'CUSIP')[1]['identifier']['value']},
            {key: 'SEDOL', value: list_filter(identifier, lambda i: i['identifierType'] = 'SEDOL')[1]['identifier']['value']},
            {key: 'FIGI', value: list_filter(identifier, lambda i: i['identifierType'] = 'FIGI')[1]['identifier']['value']},
            {key: 'RIC', value: list_filter(identifier, lambda i: i['identifierType'] = 'RIC')[1]['identifier']['value']},
            {key: 'BBG', value: list_filter(identifier, lambda i: i['identifierType'] = 'BBGTICKER')[1]['identifier']['value']},
            {key: 'ticker', value: list_filter(identifier, lambda i: i['identifierType'] = 'ExchangeCode')[1]['identifier']['value']}
          ], lambda e: e['value'] is not null),
          venue = list_filter([
            {key: 'MIC', value: list_filter(exchange.entityIdentifier, lambda i: i['identifierType'] = 'MIC')[1]['identifier']['value']},
            {key: 'name', value: exchange.name.value}
          ], lambda e: e['value'] is not null),
          name = list_filter(identifier, lambda i: i['identifierType'] = 'Name')[1]['identifier']['value']

  And they become the keys of the context
  @step(name=ToInstrument)
    @then "is complete": id is not null and name is not null and market is not null
    @do   type = 'fdc3.instrument',
          id = map(list_transform(ids, lambda e: e['key']), list_transform(ids, lambda e: e['value'])),
          name = coalesce(name, ids[1]['value']),
          market = map(list_transform(venue, lambda e: e['key']), list_transform(venue, lambda e: e['value']))
    @do   keep type, id, name, market

  Then FDC3 instruments are written, and invalid messages are quarantined
  @sink(fdc3_instruments, type=json, path="out/fdc3/instruments.jsonl", contract=Fdc3InstrumentOut)
  @sink(type=json, path="out/quarantine/cdm_securities.jsonl", on=invalid)

  @golden(input="data/cdm/securities.jsonl", output="golden/fdc3_instruments.jsonl")

  Examples: the CDM conditions are enforced
    Given securities
      | identifier                                                     | instrumentType | fundType   | exchange                 |
      | [{"identifier": {"value": "ALDR"}, "identifierType": "RIC"}]   | Fund           | MutualFund | null                     |
      | [{"identifier": {"value": "ALDR"}, "identifierType": "RIC"}]   | Equity         | MutualFund | null                     |
      | [{"identifier": {"value": "ALDR"}, "identifierType": "RIC"}]   | Equity         | null       | {"name": {"value": "X"}} |
      | [{"identifier": {"value": "ALDR"}, "identifierType": "ISIN"}]  | Equity         | null       | null                     |
      | [{"identifier": {"value": "ALDR"}, "identifierType": "Other"}] | Equity         | null       | null                     |
    become
    Then fdc3_instruments
      | id              | name | market |
      | {"RIC": "ALDR"} | ALDR | {}     |
    Then invalid
      | titles                              |
      | Security.FundSubType                |
      | AssetBase.ExchangeListed            |
      | ISINs are well formed               |
      | has an identifier that FDC3 defines |
