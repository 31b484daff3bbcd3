Feature: Steps of the plugin NAME

@module(domain=NAME)
Step: AddInitials needs name string gives initials string
  @do   initials = initials(name)

  Examples: the first letter of each word
    | name         |
    | Ada Lovelace |
    | null         |
    become
    | name         | initials |
    | Ada Lovelace | AL       |
    | null         | null     |

@module(domain=NAME)
Step: Top(count: int64 = 2) needs name string, amount float64 gives name string, amount float64
  @do   select * from top(input, $count)

  Examples: the largest amounts
    | name  | amount |
    | Ada   | 3      |
    | Alan  | 1      |
    | Grace | 7      |
    become
    | name  | amount |
    | Grace | 7      |
    | Ada   | 3      |
