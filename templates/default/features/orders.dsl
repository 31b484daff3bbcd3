Feature: Orders
  """Writes complete orders, with masked customer data."""

@module(layer=silver, domain=shop)
Scenario: Clean orders
  Given orders from the shop
  @source(type=csv, path="data/orders.csv", contract=OrderRaw) as orders

  When email addresses are normalized
  @step(name=NormalizeEmail)
    @when "has an email":  email is not null
    @then "still has one": email is not null
    @do   email = lower(trim(email))

  And each order gets a size
  @step(name=AddSize)
    @do   size = case when amount >= 100 then 'large' else 'small' end

  @step(name=WithoutName)
    @do   drop customer

  Then valid orders are written, and invalid ones are quarantined
  And no amount is negative: `amount >= 0`
  @sink(type=parquet, path="out/orders.parquet", contract=Order)
  @sink(sizes, type=csv, contract=OrderSize)
  @sink(type=json, path="out/quarantine/orders.jsonl", on=invalid)

  @quality(max_invalid=25%)
  @assert "nothing lost": valid(orders) + invalid(orders) = read(orders)
  @golden(input="golden/orders.csv", output="golden/sizes.jsonl", sink=sizes)

  Examples: sizes
    Given orders
      | order_id | amount |
      | 1        | 99.99  |
      | 2        | 100.00 |
    become
    Then order
      | order_id | size  |
      | 1        | small |
      | 2        | large |
