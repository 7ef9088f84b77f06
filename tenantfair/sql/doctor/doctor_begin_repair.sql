-- Each statement of a repair must see what was committed while the statement before it waited for locks.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE
