"""The node's part of rules: parsing them, delivering their events, inspecting uploads and running schedules."""
