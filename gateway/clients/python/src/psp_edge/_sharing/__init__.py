"""`use`, `lock`, `refresh` and `report`. The modules have the names and rules of `src/sharing` in the npm package.

| modules                                | job                                                  |
|----------------------------------------|------------------------------------------------------|
| client                                 | joins the parts                                      |
| runtime, queue                         | how the same coroutines wait with asyncio or without |
| api, lock                              | the server's routes                                  |
| states, answers, tokens, patterns      | pure rules                                           |
| agent, logins, rotations, saves, copy  | the protocol of `use`, against `Driver`              |
| renewal                                | the protocol of `refresh`                            |
| playwright                             | `Driver` for Playwright                              |

All times are in seconds, unless a name says otherwise.
"""
