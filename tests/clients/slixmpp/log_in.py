"""Try one login. The argument is the name of the account."""

import asyncio
import os
import sys

from session import Failure, Session


async def main():
    user = Session(sys.argv[1], os.environ["PASSWORD"])
    try:
        print("logged in by", await user.log_in())
    except Failure:
        # Anything but a refusal is an error of the test.
        await user.expect("failed_auth", what="a refusal")
        print("refused")


asyncio.run(main())
