Feature: Trades
  """Maps between FDC3 trades and CDM trades. FDC3 does not define the keys of a trade's `id`; this mapping uses `UTI`."""

Scenario: Trades to CDM
  Given FDC3 trades, their executions and the security master
  @source(type=json, path="data/fdc3/trades.jsonl", contract=Fdc3Trade) as trades
  @source(type=csv, path="data/executions.csv", contract=Execution) as executions
  @source(type=csv, path="data/security_master.csv", contract=SecurityMaster) as master

  When the economics are looked up by UTI
  @step(name=LookUp)
    @then "has an execution": trade_date is not null
    @do   select t.id['UTI'] as uti, t.product.id['ISIN'] as product_isin,
                 t.product.instrument.id.ISIN as instrument_isin, e.isin, e.trade_date,
                 e.buyer_lei, e.seller_lei, e.quantity, e.price, e.currency, m.instrument_type
          from trades t
          left join executions e on t.id['UTI'] = e.uti
          left join master m on e.isin = m.isin

  @step(name=Reconcile)
    @then "matches the executed instrument": coalesce(product_isin = isin, true) and coalesce(instrument_isin = isin, true)
    @then "is in shares or fund units":      coalesce(instrument_type in ('Equity', 'Fund'), false)

  And repeated messages for a trade are quarantined
  @step(name=Deduplicate)
    @do   drop product_isin, instrument_isin
    @contract(ReconciledTrade)

  And the trade is built with the buyer as Party1, and the seller delivering the security
  @step(name=ToTrade)
    @then "is complete": tradeIdentifier is not null and tradeDate is not null and counterparty is not null
      and partyRole is not null and product is not null and tradeLot is not null
    @do   tradeIdentifier = [{
            issuer: {value: left(uti, 20)},
            assignedIdentifier: [{identifier: {value: uti}}],
            identifierType: 'UniqueTransactionIdentifier'
          }],
          tradeDate = {value: trade_date},
          party = [
            {meta: {externalKey: 'buyer'}, partyId: [{identifier: {value: buyer_lei}, identifierType: 'LEI'}]},
            {meta: {externalKey: 'seller'}, partyId: [{identifier: {value: seller_lei}, identifierType: 'LEI'}]}
          ],
          counterparty = [
            {role: 'Party1', partyReference: {externalReference: 'buyer'}},
            {role: 'Party2', partyReference: {externalReference: 'seller'}}
          ],
          partyRole = [
            {role: 'Buyer', partyReference: {externalReference: 'buyer'}},
            {role: 'Seller', partyReference: {externalReference: 'seller'}}
          ],
          product = {economicTerms: {payout: [{SettlementPayout: {
            payerReceiver: {payer: 'Party2', receiver: 'Party1'},
            underlier: {Observable: {address: {scope: 'DOCUMENT', value: 'observable-1'}}}
          }}]}},
          tradeLot = [{priceQuantity: [{
            price: [{value: {
              value: price,
              unit: {currency: {value: currency}},
              perUnitOf: {financialUnit: 'Share'},
              priceType: 'AssetPrice'
            }}],
            quantity: [{value: {value: quantity, unit: {financialUnit: 'Share'}}}],
            observable: {
              meta: {location: [{scope: 'DOCUMENT', value: 'observable-1'}]},
              value: {Asset: {Instrument: {Security: {
                identifier: [{identifier: {value: isin}, identifierType: 'ISIN'}],
                instrumentType: instrument_type
              }}}}
            }
          }]}]
    @do   keep tradeIdentifier, tradeDate, party, counterparty, partyRole, product, tradeLot

  Then CDM trades are written, and invalid messages are quarantined
  @sink(cdm_trades, type=json, path="out/cdm/trades.jsonl", contract=CdmTrade)
  @sink(type=json, path="out/quarantine/fdc3_trades.jsonl", on=invalid)

  @golden(input="data/fdc3/trades.jsonl", output="golden/cdm_trades.jsonl")

  Examples: executions that cannot be mapped are quarantined
    Given trades
      | id                               | product                                                                                                       |
      | {"UTI": "DEMO00NORTHBANK00134A"} | {"type": "fdc3.product", "id": {}}                                                                            |
      | {"UTI": "DEMO00NORTHBANK00134B"} | {"type": "fdc3.product", "id": {}}                                                                            |
      | {"UTI": "DEMO00NORTHBANK00134C"} | {"type": "fdc3.product", "id": {}}                                                                            |
      | {"UTI": "DEMO00NORTHBANK00134D"} | {"type": "fdc3.product", "id": {}, "instrument": {"type": "fdc3.instrument", "id": {"ISIN": "ZZ0000000024"}}} |
    Given executions
      | uti                   | isin         | trade_date | price |
      | DEMO00NORTHBANK00134A | ZZ0000000016 | 2026-03-02 | 10    |
      | DEMO00NORTHBANK00134B | ZZ0000000016 | 2026-03-03 | 0     |
      | DEMO00NORTHBANK00134C | ZZ0000000032 | 2026-03-04 | 10    |
      | DEMO00NORTHBANK00134D | ZZ0000000016 | 2026-03-05 | 10    |
    Given master
      | isin         | instrument_type |
      | ZZ0000000016 | Equity          |
      | ZZ0000000032 | Debt            |
    become
    Then cdm_trades
      | tradeDate               |
      | {"value": "2026-03-02"} |
    Then invalid
      | titles                                                        |
      | tradeLot[].priceQuantity[].price[].value.value is more than 0 |
      | is in shares or fund units                                    |
      | matches the executed instrument                               |

  Examples: a UTI becomes one trade, from its first message that matches the execution
    Given trades
      | id                               | product                                                  |
      | {"UTI": "DEMO00NORTHBANK00134A"} | {"type": "fdc3.product", "id": {"ISIN": "ZZ0000000024"}} |
      | {"UTI": "DEMO00NORTHBANK00134A"} | {"type": "fdc3.product", "id": {"ISIN": "ZZ0000000016"}} |
      | {"UTI": "DEMO00NORTHBANK00134A"} | {"type": "fdc3.product", "id": {"ISIN": "ZZ0000000016"}} |
    Given executions
      | uti                   | isin         | trade_date | price |
      | DEMO00NORTHBANK00134A | ZZ0000000016 | 2026-03-02 | 10    |
    Given master
      | isin         | instrument_type |
      | ZZ0000000016 | Equity          |
    become
    Then cdm_trades
      | tradeDate               |
      | {"value": "2026-03-02"} |
    Then invalid
      | titles                          |
      | matches the executed instrument |
      | the key (uti) is unique         |

Scenario: Trades to FDC3
  Given CDM trades
  @source(type=json, path="data/cdm/trades.jsonl", contract=CdmTrade) as trades

  When the UTI and the ISIN of the first lot are selected
  @step(name=SelectIdentifiers)
    @then "has a UTI":   uti is not null
    @then "has an ISIN": isin is not null
    @do   uti = list_filter(tradeIdentifier, lambda i: i['identifierType'] = 'UniqueTransactionIdentifier')[1],
          security = tradeLot[1].priceQuantity[1].observable.value.Asset.Instrument.Security
    @do   uti = uti.assignedIdentifier[1].identifier.value,
          isin = list_filter(security.identifier, lambda i: i['identifierType'] = 'ISIN')[1].identifier.value

  @step(name=ToContext)
    @then "is complete": id is not null and product is not null
    @do   type = 'fdc3.trade',
          id = {UTI: uti},
          product = {type: 'fdc3.product', id: {ISIN: isin}, instrument: {type: 'fdc3.instrument', id: {ISIN: isin}}}
    @do   keep type, id, product

  Then FDC3 trades are written, and invalid messages are quarantined
  @sink(fdc3_trades, type=json, path="out/fdc3/trades.jsonl", contract=Fdc3TradeOut)
  @sink(type=json, path="out/quarantine/cdm_trades.jsonl", on=invalid)

  @golden(input="data/cdm/trades.jsonl", output="golden/fdc3_trades.jsonl")
