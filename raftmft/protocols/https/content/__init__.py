"""What a request says about its content and its purpose. The file API, tus and request links share this.

digests.py   parses stated checksums, and hashes a body as it is read
forms.py     extracts the file of a multipart/form-data body
intent.py    refuses requests that mean something other than what their route would do
"""
